/* What the two halves of the echo program share: echo.c has UDP and the commands, stream.c has TCP. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define SERVED_MAX 16

/* Places in `watched`. From LISTENER on they belong to TCP. */
enum { INPUT, SERVER, CLIENT, LISTENER, OUT, SERVED, WATCHED = SERVED + SERVED_MAX };
extern struct pollfd watched[WATCHED];
/* The numbers that came back by TCP. */
extern unsigned long moved;

double now(void);
/* Closes the connection, and keeps one to `peer` from now on, unless that is NULL. */
void stream_to(const struct sockaddr_in6 *peer);
/* Sends what is due, and returns when to call it again. */
double stream_send(double time);
/* Handles what poll has found. */
void stream_receive(void);
