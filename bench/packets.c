/*
 * Measures the CPU time of a UDP packet's whole way between two network namespaces. Over veth, the kernel delivers
 * a packet inside the sender's system call, so that call includes all hosts and routers on the way.
 *
 *     packets BYTES BURSTS (FROM TO ADDRESS)...    FROM and TO are files of namespaces; prints each way's median in µs
 */

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

/* A burst fits the receiver's buffer, and is so short that all ways meet the same load of the machine. */
#define BURST 64
#define FIRST_PORT 6000

struct way {
    int sender, receiver;
    double *taken;
};

static char bytes[1400];

static int socket_in(const char *namespace) {
    int file = open(namespace, O_RDONLY);
    if (file < 0 || setns(file, CLONE_NEWNET)) err(1, "%s", namespace);
    close(file);
    int made = socket(AF_INET, SOCK_DGRAM, 0);
    setsockopt(made, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){5, 0}, sizeof(struct timeval));
    return made;
}

static struct way open_way(char **words, int port, size_t bursts) {
    struct way way = {socket_in(words[0]), socket_in(words[1]), calloc(bursts, sizeof(double))};
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons((uint16_t)port)};
    socklen_t length = sizeof at;
    inet_pton(AF_INET, words[2], &at.sin_addr);
    if (bind(way.receiver, (struct sockaddr *)&at, length) || connect(way.sender, (struct sockaddr *)&at, length))
        err(1, "%s", words[2]);
    /* One answer makes the flow established for connection tracking. */
    if (send(way.sender, bytes, 1, 0) < 0 || recvfrom(way.receiver, bytes, 1, 0, (struct sockaddr *)&at, &length) < 0 ||
        sendto(way.receiver, bytes, 1, 0, (struct sockaddr *)&at, length) < 0 || recv(way.sender, bytes, 1, 0) < 0)
        err(1, "no answer from %s", words[2]);
    return way;
}

static double cpu_us(void) {
    struct timespec at;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &at);
    return (double)at.tv_sec * 1e6 + (double)at.tv_nsec / 1e3;
}

static double burst_us(struct way way, size_t size) {
    double from = cpu_us();
    for (int sent = 0; sent < BURST; sent++) send(way.sender, bytes, size, 0);
    double taken = cpu_us() - from;
    for (int got = 0; got < BURST; got++)
        if (recv(way.receiver, bytes, size, 0) < 0) err(1, "a packet was lost");
    return taken / BURST;
}

static int ascending(const void *a, const void *b) {
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

int main(int count, char **words) {
    if (count < 6 || count % 3) return 2;
    size_t size = (size_t)atoi(words[1]), bursts = (size_t)atoi(words[2]);
    if (size > sizeof bytes || bursts == 0) return 2;
    int way_count = count / 3 - 1;
    struct way ways[way_count];
    for (int at = 0; at < way_count; at++) ways[at] = open_way(words + 3 + 3 * at, FIRST_PORT + at, bursts);
    for (size_t burst = 0; burst < bursts; burst++)
        for (int at = 0; at < way_count; at++) ways[at].taken[burst] = burst_us(ways[at], size);
    for (int at = 0; at < way_count; at++) {
        qsort(ways[at].taken, bursts, sizeof(double), ascending);
        printf("%f\n", ways[at].taken[bursts / 2]);
    }
    return 0;
}
