/* Prints the first IPv4 address of a name. Linked with musl, it looks names up as Alpine's programs do. */

#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>

int main(int count, char **words)
{
    struct addrinfo *found;
    if (count != 2 || getaddrinfo(words[1], NULL, NULL, &found) != 0)
        return 1;
    while (found && found->ai_family != AF_INET)
        found = found->ai_next;
    return !found || puts(inet_ntoa(((struct sockaddr_in *)found->ai_addr)->sin_addr)) < 0;
}
