/*
 * Measures the CPU time of a packet's whole way between two network namespaces. Over veth, the kernel delivers
 * a packet inside the sender's system call, so that call includes all hosts and routers on the way.
 *
 *     packets LOAD BYTES TURNS (FROM TO ADDRESS)...    FROM and TO are files of namespaces; prints each way's median in µs
 *
 * The load `burst` sends UDP packets in one direction, and times only the sender. The loads `udp` and `tcp` exchange
 * requests and answers, and time both ends. `connect` times a whole connection: open, ask, answer and close.
 */

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* A turn's packets fit the receiver's buffer, and are so few that all ways meet the same load of the machine. */
#define PACKETS_PER_TURN 64
#define CONNECTIONS_PER_TURN 8

enum load { BURST, UDP, TCP, CONNECT };

struct way {
    int client, server;
    double *taken;
    /* For `connect`, whose `server` listens. */
    const char *from;
    const struct addrinfo *to;
};

static char bytes[1400];

static void enter(const char *namespace) {
    int file = open(namespace, O_RDONLY);
    if (file < 0 || setns(file, CLONE_NEWNET)) err(1, "%s", namespace);
    close(file);
}

static int open_socket(const struct addrinfo *kind) {
    int made = socket(kind->ai_family, kind->ai_socktype, 0);
    struct timeval patience = {5, 0};
    setsockopt(made, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    setsockopt(made, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
    if (kind->ai_socktype == SOCK_STREAM) setsockopt(made, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    return made;
}

static int socket_in(const char *namespace, const struct addrinfo *kind) {
    enter(namespace);
    return open_socket(kind);
}

static struct way open_way(char **words, enum load load, size_t turns) {
    int is_tcp = load == TCP || load == CONNECT;
    struct addrinfo *to, hints = {.ai_flags = AI_NUMERICHOST, .ai_socktype = is_tcp ? SOCK_STREAM : SOCK_DGRAM};
    if (getaddrinfo(words[2], NULL, &hints, &to)) errx(2, "%s is not an address", words[2]);
    struct way way = {socket_in(words[0], to), socket_in(words[1], to), calloc(turns, sizeof(double)), words[0], to};
    struct sockaddr *at = to->ai_addr;
    socklen_t *length = &to->ai_addrlen;
    if (bind(way.server, at, *length) || getsockname(way.server, at, length) || (is_tcp && listen(way.server, 1)))
        err(1, "%s", words[2]);
    if (load == CONNECT) return way;
    if (connect(way.client, at, *length) || getsockname(way.client, at, length)) err(1, "%s", words[2]);
    if (load == TCP && (way.server = accept(way.server, NULL, NULL)) < 0) err(1, "%s", words[2]);
    if (load == UDP && connect(way.server, at, *length)) err(1, "%s", words[2]);
    /* One answer makes the flow established for connection tracking. */
    if (send(way.client, bytes, 1, 0) < 0 || recv(way.server, bytes, 1, 0) < 0 ||
        sendto(way.server, bytes, 1, 0, at, *length) < 0 || recv(way.client, bytes, 1, 0) < 0)
        err(1, "no answer from %s", words[2]);
    return way;
}

static double now_us(clockid_t clock) {
    struct timespec at;
    clock_gettime(clock, &at);
    return (double)at.tv_sec * 1e6 + (double)at.tv_nsec / 1e3;
}

static double burst_us(struct way way, size_t size) {
    double from = now_us(CLOCK_THREAD_CPUTIME_ID);
    for (int sent = 0; sent < PACKETS_PER_TURN; sent++) send(way.client, bytes, size, 0);
    double taken = now_us(CLOCK_THREAD_CPUTIME_ID) - from;
    for (int got = 0; got < PACKETS_PER_TURN; got++)
        if (recv(way.server, bytes, size, 0) < 0) err(1, "a packet was lost");
    return taken / PACKETS_PER_TURN;
}

static void pass(int from, int to, size_t size) {
    if (send(from, bytes, size, 0) < 0 || recv(to, bytes, size, MSG_WAITALL) != (ssize_t)size) err(1, "a packet was lost");
}

/*
 * No call waits, so elapsed time is CPU time. The thread's own clock would miss most of the way on a kernel that
 * accounts for soft interrupts separately.
 */
static double exchange_us(struct way way, size_t size) {
    double from = now_us(CLOCK_MONOTONIC);
    for (int sent = 0; sent < PACKETS_PER_TURN; sent += 2) {
        pass(way.client, way.server, size);
        pass(way.server, way.client, size);
    }
    return (now_us(CLOCK_MONOTONIC) - from) / PACKETS_PER_TURN;
}

static double connection_us(struct way way, size_t size) {
    enter(way.from);
    double from = now_us(CLOCK_MONOTONIC);
    for (int made = 0; made < CONNECTIONS_PER_TURN; made++) {
        int client = open_socket(way.to), server = -1;
        if (connect(client, way.to->ai_addr, way.to->ai_addrlen) || (server = accept(way.server, NULL, NULL)) < 0)
            err(1, "a connection failed");
        pass(client, server, size);
        pass(server, client, size);
        close(client);
        close(server);
    }
    return (now_us(CLOCK_MONOTONIC) - from) / CONNECTIONS_PER_TURN;
}

static int ascending(const void *a, const void *b) {
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

static enum load load_named(const char *name) {
    if (!strcmp(name, "burst")) return BURST;
    if (!strcmp(name, "udp")) return UDP;
    if (!strcmp(name, "tcp")) return TCP;
    if (!strcmp(name, "connect")) return CONNECT;
    errx(2, "the load must be burst, udp, tcp or connect");
}

int main(int count, char **words) {
    if (count < 7 || count % 3 != 1) return 2;
    enum load load = load_named(words[1]);
    size_t size = (size_t)atoi(words[2]), turns = (size_t)atoi(words[3]);
    if (size > sizeof bytes || turns == 0) return 2;
    int way_count = (count - 4) / 3;
    struct way ways[way_count];
    for (int at = 0; at < way_count; at++) ways[at] = open_way(words + 4 + 3 * at, load, turns);
    double (*measure)(struct way, size_t) = load == BURST ? burst_us : load == CONNECT ? connection_us : exchange_us;
    for (size_t turn = 0; turn < turns; turn++)
        for (int at = 0; at < way_count; at++) ways[at].taken[turn] = measure(ways[at], size);
    for (int at = 0; at < way_count; at++) {
        qsort(ways[at].taken, turns, sizeof(double), ascending);
        printf("%f\n", ways[at].taken[turns / 2]);
    }
    return 0;
}
