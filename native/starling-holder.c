/*
 * Holds the resolver's sockets where no socket unit does, so that queries wait in them while the resolver restarts.
 *
 *   usage: starling-holder ADDRESS... -- PROGRAM ARGUMENT...
 *
 * It starts the program at the first query, and again whenever that ends, with the sockets as systemd passes them: UDP
 * for each address, then TCP for each. It ends with SIGTERM, or when the program has exited with NOT_WANTED.
 * src/features/names/resolver/main.ts is the program.
 */

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <linux/capability.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define PORT 7853
#define ADDRESSES_MAX 2
#define FIRST_FD 3
#define NOT_WANTED 3
#define QUICK_ENDS_MAX 20

static volatile sig_atomic_t child, is_stopping;

static struct pollfd sockets[2 * ADDRESSES_MAX];
static volatile sig_atomic_t held;

/*
 * Leaves new queries to a successor, because those that arrive while the program exits would be lost. A connected
 * socket gets only its peer's datagrams, but keeps those that it has, and can still send to anybody.
 */
static void refuse_new_queries(int fd) {
    struct sockaddr_in four = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK), .sin_port = htons(PORT)};
    struct sockaddr_in6 six = {.sin6_family = AF_INET6, .sin6_addr = in6addr_loopback, .sin6_port = htons(PORT)};
    if (connect(fd, (void *)&six, sizeof six) != 0) connect(fd, (void *)&four, sizeof four);
}

static void stop(int signal) {
    (void)signal;
    if (child <= 0) _exit(128 + SIGTERM);
    for (int at = 0; at < held / 2 && !is_stopping; at++) refuse_new_queries(sockets[at].fd);
    is_stopping = 1;
    kill(child, SIGINT);
}

/* Returns -1 if the kernel lacks the address's family. */
static int open_socket(const char *address, int type) {
    struct sockaddr_in four = {.sin_family = AF_INET, .sin_port = htons(PORT)};
    struct sockaddr_in6 six = {.sin6_family = AF_INET6, .sin6_port = htons(PORT)};
    int is_four = inet_pton(AF_INET, address, &four.sin_addr);
    if (!is_four && !inet_pton(AF_INET6, address, &six.sin6_addr)) {
        fprintf(stderr, "%s is not an address\n", address);
        exit(2);
    }
    int fd = socket(is_four ? AF_INET : AF_INET6, type, 0), on = 1, bytes = 1 << 20;
    if (fd < 0 && errno == EAFNOSUPPORT) return -1;
    /* A successor binds beside us. The address need not be the host's, because nftables puts it into the packets. */
    setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &on, sizeof on);
    if (type == SOCK_STREAM) setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    else setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof bytes);
    if (is_four) setsockopt(fd, SOL_IP, IP_TRANSPARENT, &on, sizeof on);
    else setsockopt(fd, SOL_IPV6, IPV6_TRANSPARENT, &on, sizeof on);
    int failed = is_four ? bind(fd, (void *)&four, sizeof four) : bind(fd, (void *)&six, sizeof six);
    if (failed || (type == SOCK_STREAM && listen(fd, SOMAXCONN) != 0)) {
        fprintf(stderr, "cannot listen on %s, port %d: %s\n", address, PORT, strerror(errno));
        exit(1);
    }
    return fd;
}

/*
 * Keeps only what the program needs to read its own code and then become nobody, and we to signal it. If it cannot
 * change its user, it gets nothing.
 */
static void drop_capabilities(void) {
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct present[2] = {0}, kept[2] = {0};
    const unsigned for_change = 1u << CAP_SETUID | 1u << CAP_SETGID;
    syscall(SYS_capget, &header, present);
    if ((present[0].permitted & for_change) == for_change)
        kept[0].permitted = present[0].permitted & (for_change | 1u << CAP_KILL | 1u << CAP_DAC_READ_SEARCH);
    kept[0].effective = kept[0].permitted;
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || syscall(SYS_capset, &header, kept) != 0)
        perror("cannot drop capabilities");
}

int main(int count, char **arguments) {
    int end = 1;
    while (end < count && strcmp(arguments[end], "--") != 0) end++;
    if (end == 1 || end > 1 + ADDRESSES_MAX || end + 1 >= count) {
        fputs("usage: starling-holder ADDRESS... -- PROGRAM ARGUMENT...\n", stderr);
        return 2;
    }
    for (int at = 0; at < 2 * ADDRESSES_MAX; at++) close(FIRST_FD + at);
    for (int round = 0; round < 2; round++)
        for (int at = 1; at < end; at++) {
            int fd = open_socket(arguments[at], round == 0 ? SOCK_DGRAM : SOCK_STREAM);
            if (fd >= 0) sockets[held++] = (struct pollfd){.fd = fd, .events = POLLIN};
        }
    drop_capabilities();
    setenv("LISTEN_FDS", (char[]){'0' + held, 0}, 1);
    signal(SIGPIPE, SIG_IGN);
    sigaction(SIGTERM, &(struct sigaction){.sa_handler = stop}, NULL);
    sigaction(SIGINT, &(struct sigaction){.sa_handler = stop}, NULL);

    /* A resolver that an agent has started must watch its files from the start, to know when it is not wanted. */
    if (!getenv("STARLING_RESOLVER_ID")) poll(sockets, held, -1);
    for (int quick_ends = 0;;) {
        time_t started = time(NULL);
        if ((child = fork()) == 0) {
            execvp(arguments[end + 1], arguments + end + 1);
            perror(arguments[end + 1]);
            _exit(NOT_WANTED);
        }
        int status = 0;
        while (child > 0 && waitpid(child, &status, 0) < 0 && errno == EINTR)
            /* A successor gets all queries only once the last copy of each socket is closed. */
            for (int at = 0; at < held; at++) close(sockets[at].fd);
        child = 0;
        if (is_stopping) return 128 + SIGTERM;
        if (WIFEXITED(status) && WEXITSTATUS(status) == NOT_WANTED) return 0;
        /* A program that cannot start must not take a whole core. */
        quick_ends = time(NULL) - started > 1 ? 0 : quick_ends + 1;
        if (quick_ends > QUICK_ENDS_MAX) sleep(1);
    }
}
