/*
 * Passes dockerd's calls on to the IPAM driver of an agent that runs in a container.
 *
 * dockerd asks for its IPAM drivers before it starts any container, and waits 15 s for one that is missing. This
 * program runs as a managed plugin, which dockerd starts earlier and stops later. While the agent is absent, it
 *   - answers the handshake, without asking dockerd to replay its networks,
 *   - accepts releases, and stores them until it can deliver them,
 *   - holds all other calls until the agent is there, for at most 30 s.
 *
 *   usage: starling-relay PLUGIN_SOCKET DRIVER_SOCKET AGENT_SOCKET SPOOL_FILE [NET_SYSCTL_DIRECTORY BRIDGE]
 *
 * dockerd only connects to PLUGIN_SOCKET to see that the plugin runs. It calls DRIVER_SOCKET, whose name is that of the
 * driver, so networks are the same as with the package. The last two arguments are given if the network has IPv6.
 * All paths are absolute.
 */

#define _GNU_SOURCE
#include <libgen.h>
#include <linux/capability.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "forwarding-hold.h"

#define MESSAGE_BYTES 16384
#define HOLD_SECONDS 30
#define QUEUE_GAP_SECONDS 5
#define RETRY_MICROSECONDS 20000
#define RELEASE "IpamDriver.ReleaseAddress"

static const char *driver_socket, *agent_socket, *spool_file;
static ino_t driver_inode;
static pid_t hold_process;
/*
 * Until when calls fail without being held; all processes share it. dockerd asks for one address at a time, so it would
 * otherwise wait for a missing agent once for each container.
 */
static volatile time_t *failing_until;

static void check(bool holds, const char *what) {
    if (holds) return;
    perror(what);
    exit(1);
}

static struct sockaddr_un address_of(const char *path) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    return address;
}

static void limit_waiting(int connection) {
    struct timeval limit = {.tv_sec = HOLD_SECONDS};
    setsockopt(connection, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    setsockopt(connection, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
}

static time_t seconds_now(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

/* Reads an HTTP request into `message`, and returns its body. Returns NULL if it is incomplete or too long. */
static char *read_request(int connection, char *message) {
    for (size_t length = 0;;) {
        ssize_t received = read(connection, message + length, MESSAGE_BYTES - 1 - length);
        if (received <= 0) return NULL;
        message[length += received] = '\0';
        char *end = strstr(message, "\r\n\r\n");
        if (!end) continue;
        const char name[] = "\r\nContent-Length:";
        char *header = strcasestr(message, name);
        size_t body_length = header && header < end ? strtoul(header + strlen(name), NULL, 10) : 0;
        if (strlen(end + 4) >= body_length) return end + 4;
    }
}

/* Stores the agent's HTTP response in `response`. Returns false if the agent has not answered. */
static bool call_agent(const char *method, const char *body, char *response) {
    struct sockaddr_un address = address_of(agent_socket);
    int connection = socket(AF_UNIX, SOCK_STREAM, 0);
    limit_waiting(connection);
    size_t length = 0;
    if (connect(connection, (struct sockaddr *)&address, sizeof address) == 0) {
        dprintf(connection, "POST /%s HTTP/1.1\r\nHost: starling\r\nConnection: close\r\nContent-Length: %zu\r\n\r\n%s",
                method, strlen(body), body);
        for (ssize_t received; (received = read(connection, response + length, MESSAGE_BYTES - 1 - length)) > 0;)
            length += received;
    }
    close(connection);
    response[length] = '\0';
    return length > 0;
}

static FILE *lock_spool(void) {
    FILE *spool = fopen(spool_file, "a+");
    if (spool) flock(fileno(spool), LOCK_EX);
    return spool;
}

/* An error is ignored, because the agent also finds unused addresses by itself once dockerd has started. */
static void store_release(const char *body) {
    FILE *spool = lock_spool();
    if (!spool) return;
    fprintf(spool, "%.*s\n", (int)strcspn(body, "\n"), body);
    fclose(spool);
}

/* Returns true once no release is left. No other call may pass before, or a late release could free a new lease. */
static bool deliver_releases(void) {
    FILE *spool = lock_spool();
    if (!spool) return true;
    char line[MESSAGE_BYTES], response[MESSAGE_BYTES];
    bool is_delivered = true;
    while (is_delivered && fgets(line, sizeof line, spool)) is_delivered = call_agent(RELEASE, line, response);
    if (is_delivered && ftell(spool) > 0) is_delivered = ftruncate(fileno(spool), 0) == 0;
    fclose(spool);
    return is_delivered;
}

/* Returns NULL if only the agent can answer. */
static const char *answer_without_agent(const char *method, const char *body) {
    if (strcmp(method, "Plugin.Activate") == 0) return "{\"Implements\":[\"IpamDriver\"]}";
    if (strcmp(method, "IpamDriver.GetCapabilities") == 0) return "{\"RequiresMACAddress\":true}";
    if (strcmp(method, "IpamDriver.GetDefaultAddressSpaces") == 0)
        return "{\"LocalDefaultAddressSpace\":\"starling\",\"GlobalDefaultAddressSpace\":\"starling\"}";
    if (strcmp(method, "IpamDriver.ReleasePool") == 0) return "{}";
    if (strcmp(method, RELEASE) != 0) return NULL;
    store_release(body);
    return "{}";
}

static void respond(int connection, const char *status, const char *body) {
    dprintf(connection, "HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: %zu\r\n\r\n%s", status, strlen(body), body);
}

/* Serves one call. The agent's calls are idempotent, so one that a restart has cut off is sent again. */
static void serve(int connection) {
    char request[MESSAGE_BYTES], response[MESSAGE_BYTES], method[64];
    limit_waiting(connection);
    const char *body = read_request(connection, request);
    if (!body || sscanf(request, "POST /%63s", method) != 1) return;
    time_t deadline = seconds_now() + HOLD_SECONDS;
    for (;; usleep(RETRY_MICROSECONDS)) {
        if (deliver_releases() && call_agent(method, body, response)) {
            *failing_until = 0;
            dprintf(connection, "%s", response);
            return;
        }
        const char *answer = answer_without_agent(method, body);
        if (answer) {
            respond(connection, "200 OK", answer);
            return;
        }
        if (seconds_now() >= deadline || seconds_now() < *failing_until) break;
    }
    *failing_until = seconds_now() + QUEUE_GAP_SECONDS;
    /* src/features/docker/docker-health-monitor.ts recognizes this message. */
    respond(connection, "500 Internal Server Error",
            "{\"Err\":\"starling: the agent does not answer: run docker start starling, or see docker logs starling\"}");
}

/* Stores the path to which the socket's listener was bound. Returns false if nothing listens. */
static bool find_listener(const char *path, struct sockaddr_un *bound) {
    struct sockaddr_un address = address_of(path);
    socklen_t length = sizeof *bound - 1;
    int connection = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0);
    bool is_found = connect(connection, (struct sockaddr *)&address, sizeof address) == 0 &&
                    getpeername(connection, (struct sockaddr *)bound, &length) == 0;
    close(connection);
    return is_found;
}

static bool is_agent_running(void) {
    return find_listener(agent_socket, &(struct sockaddr_un){0});
}

/* True if the package's agent serves dockerd. Unlike the managed plugin, it binds to the socket's final name. */
static bool is_driver_served_directly(void) {
    struct sockaddr_un bound = {0};
    return find_listener(driver_socket, &bound) && !strstr(bound.sun_path, ".draft");
}

/* Renames, so that a new managed plugin takes over from the old one without a gap. */
static int listen_on(const char *path) {
    char draft[sizeof address_of(path).sun_path];
    snprintf(draft, sizeof draft, "%s", path);
    mkdir(dirname(draft), 0700);
    snprintf(draft, sizeof draft, "%s.draft", path);
    struct sockaddr_un address = address_of(draft);
    unlink(draft);
    int listener = socket(AF_UNIX, SOCK_STREAM, 0);
    check(bind(listener, (struct sockaddr *)&address, sizeof address) == 0 && listen(listener, SOMAXCONN) == 0, path);
    check(rename(draft, path) == 0, path);
    return listener;
}

static ino_t inode_of(const char *path) {
    struct stat status;
    return stat(path, &status) == 0 ? status.st_ino : 0;
}

/* A socket without a listener would delay every `docker volume ls`, which asks all plugins. */
static void stop(int signal_number) {
    (void)signal_number;
    if (inode_of(driver_socket) == driver_inode) unlink(driver_socket);
    if (hold_process && waitpid(hold_process, NULL, WNOHANG) == 0 && kill(hold_process, SIGTERM) == 0)
        waitpid(hold_process, NULL, 0);
    _exit(0);
}

/* A plugin's configuration can only add to Docker's default capabilities. */
static void drop_capabilities(void) {
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct none[_LINUX_CAPABILITY_U32S_3] = {0};
    check(syscall(SYS_capset, &header, none) == 0, "capset");
}

int main(int count, char **arguments) {
    if (count < 5) {
        fputs("usage: starling-relay PLUGIN_SOCKET DRIVER_SOCKET AGENT_SOCKET SPOOL_FILE [NET_SYSCTL_DIRECTORY BRIDGE]\n", stderr);
        return 2;
    }
    driver_socket = arguments[2];
    agent_socket = arguments[3];
    spool_file = arguments[4];
    signal(SIGCHLD, SIG_IGN);
    bool is_needed = !is_driver_served_directly();
    if (is_needed && count > 6) hold_process = hold_ipv6_forwarding(arguments[5], arguments[6], is_agent_running);
    drop_capabilities();
    failing_until = mmap(NULL, sizeof *failing_until, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    check(failing_until != MAP_FAILED, "mmap");
    umask(0077);
    int driver = is_needed ? listen_on(driver_socket) : -1;
    if (is_needed) driver_inode = inode_of(driver_socket);
    signal(SIGTERM, stop);
    signal(SIGPIPE, SIG_IGN);
    struct pollfd listeners[] = {{.fd = driver, .events = POLLIN}, {.fd = listen_on(arguments[1]), .events = POLLIN}};

    /* One process for each call. dockerd makes at most one call for each container that starts or stops. */
    for (;;) {
        if (poll(listeners, 2, -1) <= 0) continue;
        if (listeners[1].revents) close(accept(listeners[1].fd, NULL, NULL));
        int connection = listeners[0].revents ? accept(driver, NULL, NULL) : -1;
        if (connection >= 0 && fork() == 0) {
            signal(SIGTERM, SIG_DFL);
            close(driver);
            serve(connection);
            _exit(0);
        }
        close(connection);
    }
}
