/*
 * The echo program of all test rigs. It runs in a container's network namespace, with IPv4 and IPv6.
 *
 *     echo serve SELF INTERVAL_MS FULL_MS [MTU]   answers echoes, and sends its own to the peers that it is given
 *     echo ping ADDRESS INTERVAL_MS COUNT         sends to this address as peer 0, then prints the totals and ends
 *
 * SELF is the number of this container. FULL_MS: between two echoes to a peer that fill a frame; 0: none does.
 * MTU: their size, at most and by default 1500.
 * Standard input, a line each:
 *
 *     to PEER ADDRESS             echoes to this container from now on
 *     drop PEER                   no more
 *     stream [ADDRESS]            a TCP connection to this container from now on, or none
 *     sum                         asks for the totals
 *
 * Standard output, a line each; times are milliseconds of CLOCK_MONOTONIC, which process.hrtime reads, at which echoes
 * were sent:
 *
 *     ready
 *     bad PEER KIND FIRST LAST COUNT DETAIL    echoes that followed each other and fared alike
 *     total PEER SENT GOOD WORST               WORST: the longest round trip, in ms
 *     dropped COUNT                            answers that this program was too slow for, no fault of the network
 *     summed
 *     answer NUMBER MS                         of ping: the round trip of each answer, also after NAT
 *     stalled FROM TO                          what TCP sent at FROM was answered at TO, more than a second later
 *     broken FROM TO WHY                       the connection ended at TO; its oldest unanswered number is of FROM
 *     disordered FROM TO                       other numbers came back by TCP than were sent
 *     moved COUNT                              numbers that came back by TCP, as the last line
 *
 * KIND is silence, unreachable (DETAIL: the error), wrong-responder (DETAIL: who it says it is), source-changed (DETAIL:
 * the address that the peer saw) or late; the same with "full-" before it for the echoes that fill an Ethernet frame and
 * may not be fragmented. Ends with its standard input.
 */
#include "echo.h"
#include <linux/errqueue.h>
#include <netdb.h>
#include <stdlib.h>
#include <time.h>

/* The echo service's, RFC 862. */
#define PORT 7
#define PEERS_MAX 64
/* Echoes of one peer whose answer may still come. */
#define WAITING_MAX 128
#define ANSWER_MS 1000
/* The payload of a 1500-byte frame, without the headers of IPv4 and UDP. */
#define FULL_BYTES 1472
#define BUFFER_BYTES (1 << 20)

enum kind { SILENCE, UNREACHABLE, WRONG_RESPONDER, SOURCE_CHANGED, LATE, KINDS };
static const char *const names[KINDS] = {"silence", "unreachable", "wrong-responder", "source-changed", "late"};

struct message {
    uint32_t magic;
    uint16_t from, to;
    uint32_t number;
    /* These belong to the answer. */
    uint16_t responder, is_full;
    struct in6_addr seen_from;
};

struct echo {
    uint32_t number;
    bool waits;
    double sent_at;
};

struct run {
    double first, last;
    unsigned count;
    char detail[INET6_ADDRSTRLEN];
};

/* One stream of echoes: the small ones of a peer, or its full ones. */
struct stream {
    bool is_full;
    uint32_t number;
    double next_at;
    struct echo waiting[WAITING_MAX];
    struct run runs[KINDS];
    unsigned sent, good;
    double worst;
};

struct peer {
    bool is_there;
    struct sockaddr_in6 address;
    struct stream small, full;
};

static const uint32_t magic = 0x73746172;
static struct peer peers[PEERS_MAX];
static unsigned self;
static double interval, full_interval;
static size_t full_bytes = FULL_BYTES;
/* How many echoes ping sends; 0 while serving. */
static unsigned ping_count;
static struct in6_addr own_address;
struct pollfd watched[WATCHED];

double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec * 1e3 + (double)time.tv_nsec / 1e6;
}

static void flush_run(unsigned peer, const struct stream *stream, enum kind kind, struct run *run) {
    if (run->count == 0) return;
    printf("bad %u %s%s %.1f %.1f %u %s\n", peer, stream->is_full ? "full-" : "", names[kind], run->first, run->last,
           run->count, run->detail);
    run->count = 0;
}

static void bad(unsigned peer, struct stream *stream, enum kind kind, double sent_at, const char *detail) {
    struct run *run = &stream->runs[kind];
    double gap = stream->is_full ? full_interval : interval;
    if (run->count > 0 && (sent_at > run->last + 2.5 * gap || strcmp(run->detail, detail) != 0)) {
        flush_run(peer, stream, kind, run);
    }
    if (run->count == 0) {
        run->first = run->last = sent_at;
        snprintf(run->detail, sizeof run->detail, "%s", detail);
    }
    if (sent_at < run->first) run->first = sent_at;
    if (sent_at > run->last) run->last = sent_at;
    run->count += 1;
}

/* Reports the echoes that are final, because no more answers can count. */
static void settle_stream(unsigned peer, struct stream *stream, double time) {
    for (unsigned at = 0; at < WAITING_MAX; at++) {
        struct echo *echo = &stream->waiting[at];
        if (!echo->waits || time - echo->sent_at < ANSWER_MS) continue;
        echo->waits = false;
        bad(peer, stream, SILENCE, echo->sent_at, "-");
    }
    for (unsigned kind = 0; kind < KINDS; kind++) {
        struct run *run = &stream->runs[kind];
        if (run->count > 0 && time - run->last > 2 * ANSWER_MS + 2.5 * (stream->is_full ? full_interval : interval)) flush_run(peer, stream, kind, run);
    }
}

static struct echo *waiting(struct stream *stream, uint32_t number) {
    struct echo *echo = &stream->waiting[number % WAITING_MAX];
    return echo->number == number && echo->sent_at > 0 ? echo : NULL;
}

static void send_echo(unsigned number, struct stream *stream, double time) {
    struct peer *peer = &peers[number];
    char bytes[FULL_BYTES] = {0};
    struct message message = {magic, (uint16_t)self, (uint16_t)number, ++stream->number, 0, stream->is_full, in6addr_any};
    memcpy(bytes, &message, sizeof message);
    struct echo *echo = &stream->waiting[message.number % WAITING_MAX];
    if (echo->waits) bad(number, stream, SILENCE, echo->sent_at, "-");
    *echo = (struct echo){message.number, true, time};
    stream->sent += 1;
    if (stream->sent == ping_count) peer->is_there = false;
    size_t length = stream->is_full ? full_bytes : sizeof message;
    /* The error of an earlier echo, to any peer, makes the next call fail without sending. */
    for (int tries = 0; tries < 3; tries++) {
        if (sendto(watched[CLIENT].fd, bytes, length, 0, (struct sockaddr *)&peer->address, sizeof peer->address) >= 0) return;
    }
    echo->waits = false;
    bad(number, stream, UNREACHABLE, time, strerrorname_np(errno));
}

/* Returns the source address of packets to this peer. */
static struct in6_addr address_towards(const struct sockaddr_in6 *peer) {
    int probe = socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    struct sockaddr_in6 mine = {0};
    socklen_t length = sizeof mine;
    if (connect(probe, (const struct sockaddr *)peer, sizeof *peer) == 0) {
        getsockname(probe, (struct sockaddr *)&mine, &length);
    }
    close(probe);
    return mine.sin6_addr;
}

static bool is_own(const struct in6_addr *seen, const struct peer *peer) {
    if (IN6_ARE_ADDR_EQUAL(seen, &own_address)) return true;
    struct in6_addr present = address_towards(&peer->address);
    return IN6_ARE_ADDR_EQUAL(seen, &present);
}

static void answered(const struct message *message, double time) {
    unsigned from = message->to;
    /* Also of one to which nothing is sent any more: its last answers are on their way. */
    if (message->from != self || from >= PEERS_MAX) return;
    struct stream *stream = message->is_full ? &peers[from].full : &peers[from].small;
    struct echo *echo = waiting(stream, message->number);
    if (echo == NULL) return;
    double took = time - echo->sent_at;
    char detail[INET6_ADDRSTRLEN];
    if (ping_count > 0) printf("answer %u %.4f\n", message->number, took);
    if (!echo->waits || took >= ANSWER_MS) {
        /* Silence is reported for each that is late, before it came or now. */
        if (echo->waits) bad(from, stream, SILENCE, echo->sent_at, "-");
        bad(from, stream, LATE, echo->sent_at, "-");
    } else if (message->responder != from) {
        snprintf(detail, sizeof detail, "%u", message->responder);
        bad(from, stream, WRONG_RESPONDER, echo->sent_at, detail);
    } else if (!is_own(&message->seen_from, &peers[from])) {
        inet_ntop(AF_INET6, &message->seen_from, detail, sizeof detail);
        bad(from, stream, SOURCE_CHANGED, echo->sent_at, detail);
    } else {
        stream->good += 1;
        if (took > stream->worst) stream->worst = took;
    }
    echo->waits = false;
}

struct datagram {
    union {
        struct message message;
        char bytes[2048];
    };
    ssize_t length;
    struct sockaddr_in6 peer;
    /* Of one from the queue of errors. */
    struct sock_extended_err error;
};

/* How many datagrams each socket had no room for so far. */
static uint32_t overflows[CLIENT + 1];

/* Reads the next echo or answer at a place of `watched`. False: none waits. */
static bool receive(int place, int flags, struct datagram *got) {
    do {
        char control[512];
        struct iovec vector = {got->bytes, sizeof got->bytes};
        struct msghdr header = {.msg_name = &got->peer, .msg_namelen = sizeof got->peer, .msg_iov = &vector,
                                .msg_iovlen = 1, .msg_control = control, .msg_controllen = sizeof control};
        got->length = recvmsg(watched[place].fd, &header, flags);
        if (got->length < 0) return false;
        for (struct cmsghdr *each = CMSG_FIRSTHDR(&header); each != NULL; each = CMSG_NXTHDR(&header, each)) {
            if (each->cmsg_type == SO_RXQ_OVFL) memcpy(&overflows[place], CMSG_DATA(each), sizeof *overflows);
            if (each->cmsg_type == IPV6_RECVERR) memcpy(&got->error, CMSG_DATA(each), sizeof got->error);
        }
    } while ((size_t)got->length < sizeof got->message || got->message.magic != magic);
    return true;
}

static void serve(struct datagram *got) {
    got->message.responder = (uint16_t)self;
    got->message.seen_from = got->peer.sin6_addr;
    sendto(watched[SERVER].fd, got->bytes, (size_t)got->length, 0, (struct sockaddr *)&got->peer, sizeof got->peer);
}

/* The queue of errors gives back what was sent, as far as the router quoted it. */
static void refused(const struct message *message, int error) {
    if (message->to >= PEERS_MAX) return;
    struct stream *stream = message->is_full ? &peers[message->to].full : &peers[message->to].small;
    struct echo *echo = waiting(stream, message->number);
    if (echo == NULL || !echo->waits) return;
    echo->waits = false;
    bad(message->to, stream, UNREACHABLE, echo->sent_at, strerrorname_np(error));
}

/* An IPv4 address is mapped into IPv6, so that one socket serves both. The result lasts until the next call. */
static const struct sockaddr_in6 *parsed(const char *text) {
    static struct sockaddr_in6 address;
    struct addrinfo hints = {.ai_family = AF_INET6, .ai_flags = AI_NUMERICHOST | AI_V4MAPPED}, *found;
    if (getaddrinfo(text, NULL, &hints, &found) != 0) errx(2, "%s is not an address", text);
    memcpy(&address, found->ai_addr, sizeof address);
    freeaddrinfo(found);
    address.sin6_port = htons(PORT);
    return &address;
}

static void begin(unsigned number, const char *text) {
    struct peer *peer = &peers[number];
    double time = now();
    /* Spread evenly: all of a mesh at one moment would lose echoes by itself. */
    double phase = (double)((self * 7 + number * 13) % 64) / 64;
    if (!peer->is_there) {
        peer->small.next_at = time + phase * interval;
        peer->full.next_at = time + phase * full_interval;
    }
    peer->full.is_full = true;
    peer->address = *parsed(text);
    peer->is_there = true;
    own_address = address_towards(&peer->address);
}

static void total(void) {
    for (unsigned number = 0; number < PEERS_MAX; number++) {
        struct peer *peer = &peers[number];
        if (peer->small.sent == 0) continue;
        for (unsigned kind = 0; kind < KINDS; kind++) {
            flush_run(number, &peer->small, kind, &peer->small.runs[kind]);
            flush_run(number, &peer->full, kind, &peer->full.runs[kind]);
        }
        double worst = peer->small.worst > peer->full.worst ? peer->small.worst : peer->full.worst;
        printf("total %u %u %u %.1f\n", number, peer->small.sent + peer->full.sent, peer->small.good + peer->full.good,
               worst);
    }
    printf("dropped %u\nsummed\n", overflows[SERVER] + overflows[CLIENT]);
}

static void command(const char *line) {
    unsigned number;
    char text[64];
    if (sscanf(line, "to %u %63s", &number, text) == 2 && number < PEERS_MAX) begin(number, text);
    else if (sscanf(line, "drop %u", &number) == 1 && number < PEERS_MAX) peers[number].is_there = false;
    else if (sscanf(line, "stream %63s", text) == 1) stream_to(parsed(text));
    else if (strncmp(line, "stream", 6) == 0) stream_to(NULL);
    else if (strncmp(line, "sum", 3) == 0) total();
}

/* True once ping has sent its last echo and waits for no answer. */
static bool has_pinged(void) {
    if (ping_count == 0 || peers[0].is_there) return false;
    for (unsigned at = 0; at < WAITING_MAX; at++) {
        if (peers[0].small.waiting[at].waits) return false;
    }
    return true;
}

static double send_due(double time) {
    double next = stream_send(time);
    if (next > time + 100) next = time + 100;
    for (unsigned number = 0; number < PEERS_MAX; number++) {
        struct peer *peer = &peers[number];
        if (peer->small.sent > 0 || peer->is_there) {
            settle_stream(number, &peer->small, time);
            settle_stream(number, &peer->full, time);
        }
        if (!peer->is_there) continue;
        struct stream *streams[] = {&peer->small, &peer->full};
        for (unsigned at = 0; at < (full_interval > 0 ? 2 : 1); at++) {
            struct stream *stream = streams[at];
            double every = stream->is_full ? full_interval : interval;
            if (stream->next_at <= time) {
                send_echo(number, stream, time);
                /* A process that was starved does not make up for missed echoes in a burst. */
                stream->next_at = stream->next_at + every > time ? stream->next_at + every : time + every;
            }
            if (stream->next_at < next) next = stream->next_at;
        }
    }
    return next;
}

static void set_option(int socket, int level, int name, int value) {
    if (setsockopt(socket, level, name, &value, sizeof value) < 0) err(1, "option %d of level %d", name, level);
}

static int opened(int type, int port) {
    int made = socket(AF_INET6, type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    struct sockaddr_in6 address = {.sin6_family = AF_INET6, .sin6_port = htons((uint16_t)port)};
    if (made < 0) err(1, "socket");
    if (type == SOCK_DGRAM) {
        set_option(made, SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES);
        set_option(made, SOL_SOCKET, SO_RXQ_OVFL, 1);
        set_option(made, IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE);
    } else {
        set_option(made, SOL_SOCKET, SO_REUSEADDR, 1);
    }
    if (bind(made, (struct sockaddr *)&address, sizeof address) < 0) err(1, "bind");
    return made;
}

static void set_up(char **words) {
    for (int at = 0; at < WATCHED; at++) watched[at] = (struct pollfd){-1, POLLIN, 0};
    watched[INPUT].fd = STDIN_FILENO;
    watched[CLIENT].fd = opened(SOCK_DGRAM, 0);
    interval = atof(words[3]);
    if (strcmp(words[1], "ping") == 0) {
        ping_count = (unsigned)atoi(words[4]);
        return begin(0, words[2]);
    }
    self = (unsigned)atoi(words[2]);
    full_interval = atof(words[4]);
    if (words[5] != NULL && atoi(words[5]) < 1500) full_bytes -= 1500 - atoi(words[5]);
    set_option(watched[CLIENT].fd, IPPROTO_IP, IP_RECVERR, 1);
    set_option(watched[CLIENT].fd, IPPROTO_IPV6, IPV6_RECVERR, 1);
    watched[SERVER].fd = opened(SOCK_DGRAM, PORT);
    watched[LISTENER].fd = opened(SOCK_STREAM, PORT);
    if (listen(watched[LISTENER].fd, 8) < 0) err(1, "listen");
}

int main(int count, char **words) {
    if (count < 5) errx(2, "usage: echo serve SELF INTERVAL_MS FULL_MS [MTU] | ping ADDRESS INTERVAL_MS COUNT");
    set_up(words);
    /* poll would not see commands that wait in a buffer. */
    setvbuf(stdin, NULL, _IONBF, 0);
    setvbuf(stdout, NULL, _IOLBF, 0);
    printf("ready\n");
    while (!has_pinged()) {
        char line[256];
        struct datagram got;
        double wait = send_due(now()) - now();
        struct timespec timeout = {0, wait > 0 ? (long)(wait * 1e6) : 0};
        if (ppoll(watched, WATCHED, &timeout, NULL) < 0 && errno != EINTR) err(1, "poll");
        short events = watched[CLIENT].revents;
        while (watched[SERVER].revents && receive(SERVER, 0, &got)) serve(&got);
        while (events & POLLERR && receive(CLIENT, MSG_ERRQUEUE, &got)) refused(&got.message, (int)got.error.ee_errno);
        while (events && receive(CLIENT, 0, &got)) answered(&got.message, now());
        stream_receive();
        if (!watched[INPUT].revents) continue;
        if (fgets(line, sizeof line, stdin) == NULL) break;
        command(line);
    }
    if (ping_count > 0) total();
    if (moved > 0) printf("moved %lu\n", moved);
    return 0;
}
