/*
 * Measures connect() to two IPv4 addresses in turns.
 *
 *     connects serve PORT               accepts connections until its input ends
 *     connects PORT COUNT FIRST SECOND  prints the two medians in ms
 */

#include <arpa/inet.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static struct sockaddr_in place(const char *address, const char *port) {
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons((uint16_t)atoi(port))};
    inet_pton(AF_INET, address, &at.sin_addr);
    return at;
}

static int serve(const char *port) {
    struct sockaddr_in at = place("0.0.0.0", port);
    struct pollfd watched[] = {{socket(AF_INET, SOCK_STREAM, 0), POLLIN, 0}, {STDIN_FILENO, POLLIN, 0}};
    if (bind(watched[0].fd, (struct sockaddr *)&at, sizeof at) || listen(watched[0].fd, 4096)) return 1;
    puts("ready");
    fflush(stdout);
    while (poll(watched, 2, -1) > 0 && !watched[1].revents) close(accept(watched[0].fd, NULL, NULL));
    return 0;
}

static double connect_ms(struct sockaddr_in to) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    struct timespec from, until;
    /* A reset leaves no port in TIME_WAIT. */
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
    clock_gettime(CLOCK_MONOTONIC, &from);
    if (connect(fd, (struct sockaddr *)&to, sizeof to)) perror("connect"), exit(1);
    clock_gettime(CLOCK_MONOTONIC, &until);
    close(fd);
    return (double)(until.tv_sec - from.tv_sec) * 1e3 + (double)(until.tv_nsec - from.tv_nsec) / 1e6;
}

static int ascending(const void *a, const void *b) {
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

int main(int count, char **words) {
    if (count == 3 && !strcmp(words[1], "serve")) return serve(words[2]);
    if (count != 5) return 2;
    size_t turns = (size_t)atoi(words[2]);
    double *taken = calloc(2 * turns, sizeof *taken);
    for (size_t turn = 0; turn < 2 * turns; turn++)
        taken[turn % 2 * turns + turn / 2] = connect_ms(place(words[3 + turn % 2], words[1]));
    for (size_t at = 0; at < 2; at++) qsort(taken + at * turns, turns, sizeof *taken, ascending);
    printf("%f %f\n", taken[turns / 2], taken[turns + turns / 2]);
    return 0;
}
