/*
 * Lets libFuzzer call a program's static functions. A target includes this file, then the program's source, and then
 * defines `fuzz`.
 */

#define _GNU_SOURCE
#include <assert.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

/* A NUL follows the input. */
static void fuzz(char *input, size_t size);

/* The programs never free their strings, because they end after one call. */
static void *strings[1 << 20];
static size_t string_count;

static char *free_later(char *text)
{
    return strings[string_count++] = text;
}

#define strndup(...) free_later(strndup(__VA_ARGS__))
#define vasprintf(to, ...) (vasprintf(to, __VA_ARGS__), free_later(*(to)), 0)
#define main program_main

static int sender = -1;

/* Returns a socket on which `input` has arrived. The caller closes it. */
static int socket_with(int type, const char *input, size_t size)
{
    int ends[2];
    assert(socketpair(AF_UNIX, type, 0, ends) == 0);
    close(sender);
    sender = ends[1];
    assert(send(sender, input, size, 0) == (ssize_t)size);
    if (type == SOCK_STREAM)
        shutdown(sender, SHUT_WR);
    return ends[0];
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    fuzz(memcpy(free_later(calloc(size + 1, 1)), data, size), size);
    while (string_count > 0)
        free(strings[--string_count]);
    return 0;
}
