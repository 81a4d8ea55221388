/*
 * Prints the first IPv4 address of a name, or all of them if `all` follows. Linked with musl, it looks names up as
 * Alpine's programs do.
 */

#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>

int main(int count, char **words)
{
    struct addrinfo *found;
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    int printed = 0;
    if (count < 2 || getaddrinfo(words[1], NULL, &hints, &found) != 0)
        return 1;
    for (; found && (!printed || count > 2); found = found->ai_next)
        if (found->ai_family == AF_INET)
            printed = puts(inet_ntoa(((struct sockaddr_in *)found->ai_addr)->sin_addr)) >= 0;
    return !printed;
}
