/*
 * Relays dockerd's calls to the IPAM driver of an agent that runs in a container.
 *
 * dockerd asks for its IPAM drivers before it starts any container, and waits 15 s for one that is missing. This
 * program runs as a managed plugin, which dockerd starts earlier and stops later. While the agent is absent, it
 *   - answers the handshake, without asking dockerd to replay its networks,
 *   - accepts releases, and stores them until it can deliver them,
 *   - holds all other calls until the agent is there, for at most 30 s.
 *
 *   usage: starling-relay PLUGIN_SOCKET DRIVER_SOCKET AGENT_SOCKET SPOOL_FILE [NET_SYSCTL_DIRECTORY]
 *
 * dockerd only connects to PLUGIN_SOCKET to see that the plugin runs. It calls DRIVER_SOCKET, whose name is that of the
 * driver, so networks are the same as with the package. The last argument is given if the network has IPv6.
 */

#define _GNU_SOURCE
#include <fcntl.h>
#include <glob.h>
#include <libgen.h>
#include <limits.h>
#include <linux/capability.h>
#include <linux/fib_rules.h>
#include <linux/rtnetlink.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define MESSAGE_BYTES 16384
#define HOLD_SECONDS 30
#define QUEUE_GAP_SECONDS 5
#define RETRY_MICROSECONDS 20000
#define RELEASE "IpamDriver.ReleaseAddress"

static const char *driver_socket, *agent_socket, *spool_file;
static ino_t driver_inode;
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

/* Sets a sysctl below `directory` to `value` if it is `former`. `pattern` may name several. Returns how many match. */
static size_t replace_sysctls(const char *directory, const char *pattern, int former, const char *value) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", directory, pattern);
    glob_t found;
    if (glob(path, 0, NULL, &found) != 0) return 0;
    size_t matches = 0;
    for (size_t at = 0; at < found.gl_pathc; at++) {
        char text[16] = "";
        int file = open(found.gl_pathv[at], O_RDWR);
        if (read(file, text, sizeof text - 1) > 0 && atoi(text) == former) {
            matches++;
            if (value && pwrite(file, value, strlen(value), 0) < 0) perror(found.gl_pathv[at]);
        }
        close(file);
    }
    globfree(&found);
    return matches;
}

/* As `ip -6 rule add priority 1 not iif lo protocol 83 blackhole`. src/features/image/forwarding-hold.ts removes it. */
static void hold_ipv6_forwarding(void) {
    struct {
        struct nlmsghdr header;
        struct fib_rule_hdr rule;
        struct rtattr priority_header;
        uint32_t priority;
        struct rtattr interface_header;
        char interface[4];
        struct rtattr protocol_header;
        uint8_t protocol[4];
    } message = {
        {.nlmsg_len = sizeof message, .nlmsg_type = RTM_NEWRULE, .nlmsg_flags = NLM_F_REQUEST | NLM_F_CREATE | NLM_F_EXCL},
        {.family = AF_INET6, .action = FR_ACT_BLACKHOLE, .flags = FIB_RULE_INVERT},
        {RTA_LENGTH(4), FRA_PRIORITY}, 1,
        {RTA_LENGTH(sizeof "lo"), FRA_IIFNAME}, "lo",
        {RTA_LENGTH(1), FRA_PROTOCOL}, {83},
    };
    int netlink = socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
    if (send(netlink, &message, sizeof message, 0) < 0) perror("netlink");
    close(netlink);
}

/*
 * dockerd is about to switch IPv6 forwarding on for our network, before the agent runs. The host would lose the default
 * route that it has from router advertisements, and would route for anybody. The agent would then take it for a router.
 */
static void prepare_for_ipv6_forwarding(const char *sysctls) {
    if (replace_sysctls(sysctls, "ipv6/conf/all/forwarding", 0, NULL) == 0) return;
    hold_ipv6_forwarding();
    /* Leaves out `default`, so that interfaces which appear later behave as they would with Docker alone. */
    size_t is_default_one = replace_sysctls(sysctls, "ipv6/conf/default/accept_ra", 1, NULL);
    replace_sysctls(sysctls, "ipv6/conf/*/accept_ra", 1, "2");
    if (is_default_one) replace_sysctls(sysctls, "ipv6/conf/default/accept_ra", 2, "1");
    /* The marker of src/adapters/firewall/forward-policy/forwarding-change.ts for "starling has switched IPv6 forwarding on". */
    replace_sysctls(sysctls, "ipv4/conf/lo/tag", 0, "8301");
}

/* Renames, so that a new relay takes over from the old relay without a gap. */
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
        fputs("usage: starling-relay PLUGIN_SOCKET DRIVER_SOCKET AGENT_SOCKET SPOOL_FILE [NET_SYSCTL_DIRECTORY]\n", stderr);
        return 2;
    }
    driver_socket = arguments[2];
    agent_socket = arguments[3];
    spool_file = arguments[4];
    if (count > 5) prepare_for_ipv6_forwarding(arguments[5]);
    drop_capabilities();
    failing_until = mmap(NULL, sizeof *failing_until, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    check(failing_until != MAP_FAILED, "mmap");
    umask(0077);
    int driver = listen_on(driver_socket);
    driver_inode = inode_of(driver_socket);
    signal(SIGTERM, stop);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGCHLD, SIG_IGN);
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
