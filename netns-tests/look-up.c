// Prints the first IPv4 address of a name.
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
int main(int count, char **words) {
    struct addrinfo *found;
    if (getaddrinfo(words[1], 0, 0, &found)) return 0;
    while (found && found->ai_family != AF_INET) found = found->ai_next;
    if (found) fputs(inet_ntoa(((struct sockaddr_in *) found->ai_addr)->sin_addr), stdout);
}
