/* The TCP half of the echo program: sends numbers to one peer, which sends them back, and reports stalls and breaks. */
#include "echo.h"
#include <netinet/tcp.h>

#define EVERY_MS 50
#define STALL_MS 1000
#define AGAIN_MS 1000
/* Numbers without an answer; more are not sent. */
#define WAITING_MAX 4096

unsigned long moved;
static struct sockaddr_in6 target;
static bool is_wanted, is_connected;
static uint64_t sent, answered;
static double sent_at[WAITING_MAX], next_at;
static char partial[8];
static size_t partial_length;

static void close_out(void) {
    if (watched[OUT].fd >= 0) close(watched[OUT].fd);
    watched[OUT].fd = -1;
    is_connected = false;
    sent = answered = 0;
    partial_length = 0;
    next_at = now() + AGAIN_MS;
}

static void broken(int error) {
    /* A connection that was never open cannot break. */
    if (is_connected) {
        double at = now();
        printf("broken %.1f %.1f %s\n", sent > answered ? sent_at[answered % WAITING_MAX] : at, at,
               error ? strerrorname_np(error) : "closed");
    }
    close_out();
}

static void connect_out(void) {
    int on = 1;
    int made = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (made < 0) err(1, "socket");
    setsockopt(made, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    watched[OUT] = (struct pollfd){made, POLLIN | POLLOUT, 0};
    if (connect(made, (struct sockaddr *)&target, sizeof target) < 0 && errno != EINPROGRESS) broken(errno);
}

static void send_number(double time) {
    if (sent - answered >= WAITING_MAX) return;
    uint64_t number = sent;
    ssize_t length = send(watched[OUT].fd, &number, sizeof number, MSG_NOSIGNAL);
    if (length < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) return;
    if (length != sizeof number) return broken(length < 0 ? errno : EPIPE);
    sent_at[sent % WAITING_MAX] = time;
    sent += 1;
}

static void take_number(uint64_t number) {
    double at = now(), from = sent_at[answered % WAITING_MAX];
    if (number != answered) printf("disordered %.1f %.1f\n", from, at);
    answered += 1;
    moved += 1;
    /* One line for a stall, not one for each number that waited behind it. */
    static double told_to;
    if (at - from > STALL_MS && from > told_to) {
        printf("stalled %.1f %.1f\n", from, at);
        told_to = at;
    }
}

static void read_out(void) {
    char bytes[4096];
    ssize_t length = recv(watched[OUT].fd, bytes, sizeof bytes, MSG_DONTWAIT);
    if (length < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) return;
    if (length <= 0) return broken(length < 0 ? errno : 0);
    for (ssize_t at = 0; at < length; at++) {
        partial[partial_length++] = bytes[at];
        if (partial_length < sizeof partial) continue;
        partial_length = 0;
        uint64_t number;
        memcpy(&number, partial, sizeof number);
        take_number(number);
    }
}

static void tend_out(void) {
    if (watched[OUT].fd < 0) return;
    short events = watched[OUT].revents;
    if (!is_connected && events) {
        int error = 0;
        socklen_t length = sizeof error;
        getsockopt(watched[OUT].fd, SOL_SOCKET, SO_ERROR, &error, &length);
        if (error) return broken(error);
        is_connected = true;
        watched[OUT].events = POLLIN;
        next_at = now();
        return;
    }
    if (events) read_out();
}

static void accept_one(void) {
    int made = accept4(watched[LISTENER].fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (made < 0) return;
    for (int at = SERVED; at < WATCHED; at++) {
        if (watched[at].fd >= 0) continue;
        watched[at] = (struct pollfd){made, POLLIN, 0};
        return;
    }
    close(made);
}

static void serve(struct pollfd *served) {
    char bytes[4096];
    ssize_t length = recv(served->fd, bytes, sizeof bytes, MSG_DONTWAIT);
    if (length < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) return;
    if (length <= 0 || send(served->fd, bytes, (size_t)length, MSG_NOSIGNAL) != length) {
        close(served->fd);
        served->fd = -1;
    }
}

void stream_to(const struct sockaddr_in6 *peer) {
    close_out();
    is_wanted = peer != NULL;
    if (is_wanted) target = *peer;
    next_at = now();
}

double stream_send(double time) {
    if (!is_wanted) return time + AGAIN_MS;
    if (time < next_at) return next_at;
    next_at = time + EVERY_MS;
    if (watched[OUT].fd < 0) connect_out();
    else if (is_connected) send_number(time);
    return next_at;
}

void stream_receive(void) {
    tend_out();
    if (watched[LISTENER].revents) accept_one();
    for (int at = SERVED; at < WATCHED; at++) {
        if (watched[at].fd >= 0 && watched[at].revents) serve(&watched[at]);
    }
}
