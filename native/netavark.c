/*
 * Translates the calls of netavark's plugin API 1.0.0 into calls of the CNI plugins bridge and portmap.
 *
 * bridge then runs this same file as its IPAM plugin, so podman needs nothing that `starling cni install` writes. The
 * agent cannot do this work: it may not enter network namespaces, and containers must also end while it is down.
 */

#define _GNU_SOURCE
#include "netavark.h"
#include "json.h"
#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#define LABEL_PREFIX "starling."
#define USUAL_DIRECTORIES "/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni"
#define PORT_MAX 65535
/* portmap runs iptables several times for each port, and each run is slower than the last. */
#define PUBLISHED_MAX 100

/* The outcome of a CNI plugin. `error` is NULL if it succeeded. */
struct outcome {
    const char *error;
    json result;
};

static bool is(const char *text, const char *other)
{
    return strcmp(text, other) == 0;
}

__attribute__((format(printf, 1, 2))) static char *format(const char *pattern, ...)
{
    char *text;
    va_list values;
    va_start(values, pattern);
    if (vasprintf(&text, pattern, values) < 0)
        abort();
    va_end(values);
    return text;
}

static json read_json(FILE *from)
{
    char *text = NULL;
    size_t room = 0;
    return getdelim(&text, &room, '\0', from) > 0 ? json_root(text) : NULL;
}

/* `text` must have its JSON escapes. */
static int refuse(const char *text)
{
    printf("{\"error\":\"%s\"}\n", text);
    return 1;
}

static const char *text_at(json object, const char *key)
{
    return json_text(json_member(object, key));
}

/* Reads a port or a number of ports. One that is out of range stays so, but cannot overflow a sum. */
static long number_at(json object, const char *key)
{
    long number = strtol(json_source(json_member(object, key), "0"), NULL, 10);
    return number > PORT_MAX ? PORT_MAX + 1 : number;
}

static const char *option(json network, const char *key)
{
    return text_at(json_member(network, "options"), key);
}

/* ---- running CNI plugins ---------------------------------------------------------------------------------------- */

/* The path is NULL if the plugin is not installed. */
static const char *find_plugin(json network, const char *name)
{
    if (getenv("CNI_PATH") && is(name, text_at(network, "driver")))
        return format("%s/%s", getenv("CNI_PATH"), name);
    char *directories = format("%s:" USUAL_DIRECTORIES, option(network, "cni_path"));
    for (char *each = strtok(directories, ":"); each; each = strtok(NULL, ":")) {
        const char *path = format("%s/%s", each, name);
        if (access(path, X_OK) == 0)
            return path;
    }
    return NULL;
}

static const char *missing(const char *name)
{
    return format("there is no CNI plugin %s in " USUAL_DIRECTORIES ": install containernetworking-plugins", name);
}

/* `members`: the plugin's own part of the configuration. */
static struct outcome run(const char *command, const char *name, json network, const char *members)
{
    const char *path = find_plugin(network, name);
    if (!path)
        return (struct outcome){.error = missing(name)};
    /* Unlike pipes, files in memory never block, however many ports a container has. */
    FILE *input = fdopen(memfd_create("input", MFD_CLOEXEC), "w+");
    FILE *output = fdopen(memfd_create("output", MFD_CLOEXEC), "w+");
    pid_t child = input && output ? fork() : -1;
    if (child == 0) {
        fprintf(input, "{\"cniVersion\":\"0.4.0\",\"name\":\"%s\",\"type\":\"%s\",%s}", text_at(network, "name"), name,
                members);
        rewind(input);
        dup2(fileno(input), STDIN_FILENO);
        dup2(fileno(output), STDOUT_FILENO);
        setenv("CNI_COMMAND", command, 1);
        execl(path, path, (char *)NULL);
        dprintf(STDOUT_FILENO, "{\"msg\":\"cannot run %s: %s\"}", path, strerror(errno));
        _exit(1);
    }
    int status;
    if (child < 0 || waitpid(child, &status, 0) < 0)
        return (struct outcome){.error = format("cannot run %s: %s", path, strerror(errno))};
    rewind(output);
    json result = read_json(output);
    if (status == 0)
        return (struct outcome){.result = result};
    const char *why = text_at(result, "msg");
    return (struct outcome){.error = *why ? why : format("%s failed without a message", path)};
}

static struct outcome run_bridge(const char *command, json call)
{
    json network = json_member(call, "network"), wishes = json_member(call, "network_options");
    /* Hairpin mode lets a container reach itself through a published port. */
    return run(command, "bridge", network,
               format("\"bridge\":\"%s\",\"mtu\":%d,\"hairpinMode\":true,\"ipam\":{\"type\":\"%s\"},"
                      "\"runtimeConfig\":{\"ips\":%s,\"mac\":\"%s\"},"
                      "\"args\":{\"starling\":{\"name\":\"%s\",\"aliases\":%s,\"labels\":%s,\"options\":%s}}",
                      option(network, "bridge"), atoi(option(network, "mtu")), text_at(network, "driver"),
                      json_source(json_member(wishes, "static_ips"), "[]"), text_at(wishes, "static_mac"),
                      text_at(call, "container_name"), json_source(json_member(wishes, "aliases"), "[]"),
                      json_source(json_member(network, "options"), "{}"),
                      json_source(json_member(wishes, "options"), "{}")));
}

/* Asks the agent for its resolver, which bridge before version 1.2 does not pass on. */
static struct outcome add_dns(json call, json attached)
{
    json network = json_member(call, "network");
    return run("ADD", text_at(network, "driver"), network,
               format("\"addsDns\":true,\"prevResult\":%s", json_source(attached, "null")));
}

/* One mapping of podman may have a range of ports and several protocols. One of CNI has one of each. */
static void print_mapping(FILE *to, json mapping)
{
    long host = number_at(mapping, "host_port"), container = number_at(mapping, "container_port");
    long range = number_at(mapping, "range");
    const char *address = text_at(mapping, "host_ip");
    char *protocols = format("%s", text_at(mapping, "protocol"));
    for (char *protocol = strtok(protocols, ","); protocol; protocol = strtok(NULL, ","))
        for (long at = 0; at == 0 || at < range; at++)
            fprintf(to, "%s{\"hostPort\":%ld,\"containerPort\":%ld,\"protocol\":\"%s\",\"hostIP\":\"%s\"}",
                    ftell(to) > 0 ? "," : "", host + at, container + at, protocol, address);
}

/* A port counts once for each of its protocols. */
static long count_ports(json call)
{
    long ports = 0;
    for (json each = json_first(json_member(call, "port_mappings")); each; each = json_next(each)) {
        long range = number_at(each, "range");
        for (const char *at = text_at(each, "protocol"); at && *at; at = strchr(at + 1, ','))
            ports += range < 1 ? 1 : range;
    }
    return ports;
}

/* Returns an error or NULL. A container without published ports does not need the plugin. */
static const char *run_portmap(const char *command, json call, json attached)
{
    char *mappings;
    size_t length;
    FILE *list = open_memstream(&mappings, &length);
    if (!list)
        abort();
    for (json each = json_first(json_member(call, "port_mappings")); each; each = json_next(each))
        print_mapping(list, each);
    fclose(list);
    if (length == 0)
        return NULL;
    const char *members = format("\"snat\":true,\"runtimeConfig\":{\"portMappings\":[%s]},\"prevResult\":%s", mappings,
                                 json_source(attached, "null"));
    return run(command, "portmap", json_member(call, "network"), members).error;
}

/* ---- the verbs -------------------------------------------------------------------------------------------------- */

/* Returns why the driver cannot honour a new network, or NULL. */
static const char *fault_of(json network)
{
    if (json_first(json_member(network, "subnets")) || json_first(json_member(network, "routes")))
        return "the agent chooses addresses and routes: leave out --subnet and --route";
    if (json_is_true(json_member(network, "internal")))
        return "the whole cluster reaches this network: leave out --internal";
    for (json each = json_first(json_member(network, "options")); each; each = json_next(each)) {
        const char *key = json_text(each);
        if (!is(key, "bridge") && !is(key, "mtu") && !is(key, "cni_path"))
            return format("unknown option %s: the options are bridge, mtu and cni_path", key);
    }
    if (!*option(network, "bridge"))
        return "the option bridge is missing: create the network with starling podman network NAME";
    char *rest;
    const char *mtu = option(network, "mtu");
    long bytes = strtol(mtu, &rest, 10);
    if (*mtu && (*rest || bytes < 68 || bytes > USHRT_MAX))
        return format("%s is not an MTU: write a number from 68 to 65535", mtu);
    return find_plugin(network, "bridge") ? NULL : missing("bridge");
}

/* netavark passes on a network's options, but not its labels. So starling's labels become options. */
static const char *options_with_labels(json network)
{
    const char *options = json_source(json_member(network, "options"), "{}");
    json labels = json_member(network, "labels");
    for (json each = json_first(labels); each; each = json_next(each)) {
        const char *key = json_text(each);
        /* There is always the option bridge, so a member follows. */
        if (strncasecmp(key, LABEL_PREFIX, strlen(LABEL_PREFIX)) == 0)
            options = format("{\"%s\":\"%s\",%s", key, json_text(json_value(each)), options + 1);
    }
    return options;
}

static int create(json network)
{
    const char *fault = fault_of(network);
    if (fault)
        return refuse(fault);
    /* With the IPAM driver "none", podman leaves the addresses to the plugin. */
    printf("{\"name\":\"%s\",\"id\":\"%s\",\"driver\":\"%s\",\"labels\":%s,\"options\":%s,\"ipv6_enabled\":%s,"
           "\"internal\":false,\"dns_enabled\":false,\"ipam_options\":{\"driver\":\"none\"}}\n",
           text_at(network, "name"), text_at(network, "id"), text_at(network, "driver"),
           json_source(json_member(network, "labels"), "{}"), options_with_labels(network),
           json_source(json_member(network, "ipv6_enabled"), "false"));
    return 0;
}

/* Returns an error or NULL. The address is released even if the ports cannot be. */
static const char *detach(json call)
{
    const char *ports = run_portmap("DEL", call, NULL), *address = run_bridge("DEL", call).error;
    return address ? address : ports;
}

static void print_status(json attached, json dns)
{
    /* The result also lists the bridge and the host's end of the link. */
    json inside = json_first(json_member(attached, "interfaces"));
    while (inside && !*text_at(inside, "sandbox"))
        inside = json_next(inside);
    printf("{\"interfaces\":{\"%s\":{\"mac_address\":\"%s\",\"subnets\":[", text_at(inside, "name"),
           text_at(inside, "mac"));
    for (json each = json_first(json_member(attached, "ips")); each; each = json_next(each))
        printf("{\"ipnet\":\"%s\",\"gateway\":%s}%s", text_at(each, "address"),
               json_source(json_member(each, "gateway"), "null"), json_next(each) ? "," : "");
    printf("]}}");
    if (json_member(dns, "nameservers"))
        printf(",\"dns_server_ips\":%s,\"dns_search_domains\":%s", json_source(json_member(dns, "nameservers"), "[]"),
               json_source(json_member(dns, "search"), "[]"));
    puts("}");
}

static int setup(json call)
{
    long ports = count_ports(call);
    if (ports > PUBLISHED_MAX)
        return refuse(format("this network publishes at most %d ports of a container, not %ld: publish fewer (the cluster "
                             "reaches all ports without -p), or use --network host",
                             PUBLISHED_MAX, ports));
    struct outcome attached = run_bridge("ADD", call);
    struct outcome named = attached.error ? attached : add_dns(call, attached.result);
    const char *error = named.error ? named.error : run_portmap("ADD", call, attached.result);
    if (error) {
        /* netavark calls no teardown for a setup that failed. */
        detach(call);
        return refuse(error);
    }
    print_status(attached.result, json_member(named.result, "dns"));
    return 0;
}

bool is_netavark_verb(const char *word)
{
    return is(word, "info") || is(word, "create") || is(word, "setup") || is(word, "teardown");
}

int serve_netavark(const char *verb, const char *netns)
{
    if (is(verb, "info"))
        return puts("{\"version\":\"1.0.0\",\"api_version\":\"1.0.0\"}") < 0;
    json call = read_json(stdin);
    if (is(verb, "create"))
        return create(call);
    const char *id = text_at(call, "container_id");
    const char *ifname = text_at(json_member(call, "network_options"), "interface_name");
    if (!*id || !*ifname || !*option(json_member(call, "network"), "bridge"))
        return refuse("the call on stdin lacks container_id, interface_name or the option bridge");
    /* bridge finds this program there, under the driver's name. */
    char self[PATH_MAX] = "";
    if (readlink("/proc/self/exe", self, sizeof self - 1) < 0)
        return refuse("the plugin cannot find its own file: mount /proc");
    setenv("CNI_PATH", dirname(self), 1);
    setenv("CNI_CONTAINERID", id, 1);
    setenv("CNI_IFNAME", ifname, 1);
    setenv("CNI_NETNS", netns, 1);
    unsetenv("CNI_ARGS");
    /* portmap runs iptables, and podman may clean up after a container with a short PATH or none. */
    const char *path = getenv("PATH");
    setenv("PATH", format("%s:/usr/sbin:/sbin", path && *path ? path : "/usr/bin"), 1);
    if (is(verb, "setup"))
        return setup(call);
    const char *error = detach(call);
    return error ? refuse(error) : 0;
}
