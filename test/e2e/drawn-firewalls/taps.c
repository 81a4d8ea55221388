/*
 * Creates a TAP device for each argument, and prints "ready". For each line "DEVICE HEX" it then injects that frame,
 * and prints one line with the "DEVICE HEX" of all frames that have left the devices. A frame for "lo" is sent by the
 * host itself.
 *
 * The kernel handles a frame within write(), so a frame that has not left by then was dropped. Nothing waits.
 */
#include <fcntl.h>
#include <netinet/in.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

static void send_as_host(const unsigned char *packet, ssize_t length) {
    struct sockaddr_in four = {.sin_family = AF_INET};
    struct sockaddr_in6 six = {.sin6_family = AF_INET6};
    memcpy(&four.sin_addr, packet + 16, sizeof four.sin_addr);
    memcpy(&six.sin6_addr, packet + 24, sizeof six.sin6_addr);
    int is_four = packet[0] >> 4 == 4;
    int raw = socket(is_four ? AF_INET : AF_INET6, SOCK_RAW, IPPROTO_RAW);
    /* This fails if the firewall refuses the packet. */
    sendto(raw, packet, length, 0, is_four ? (void *)&four : (void *)&six, is_four ? sizeof four : sizeof six);
    close(raw);
}

int main(int count, char **names) {
    int taps[count];
    for (int at = 1; at < count; at++) {
        struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI};
        strncpy(request.ifr_name, names[at], IFNAMSIZ - 1);
        taps[at] = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
        if (ioctl(taps[at], TUNSETIFF, &request) < 0) return perror(names[at]), 1;
    }
    setlinebuf(stdout);
    puts("ready");
    char name[IFNAMSIZ], hex[512];
    unsigned char frame[2048];
    while (scanf("%15s %511s", name, hex) == 2) {
        ssize_t length = 0;
        while (sscanf(hex + 2 * length, "%2hhx", frame + length) == 1) length++;
        if (strcmp(name, "lo") == 0) send_as_host(frame + ETH_HLEN, length - ETH_HLEN);
        for (int at = 1; at < count; at++)
            if (strcmp(names[at], name) == 0 && write(taps[at], frame, length) < 0) return perror(name), 1;
        for (int at = 1; at < count; at++)
            while ((length = read(taps[at], frame, sizeof frame)) > 0) {
                printf("%s ", names[at]);
                for (ssize_t byte = 0; byte < length; byte++) printf("%02x", frame[byte]);
                putchar(' ');
            }
        putchar('\n');
    }
}
