// Preloaded into a node, this makes the kernel look like that of a sandbox: no routing rules, marks, IPv6 sockets
// or offloads.
#include <errno.h>
#include <linux/if_tun.h>
#include <linux/ioctl.h>
#include <linux/rtnetlink.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

// A type of netlink message that the kernel answers with EOPNOTSUPP.
#define UNKNOWN_TYPE 0x7ff

ssize_t sendto(int fd, const void *bytes, size_t length, int flags, const struct sockaddr *to, socklen_t to_length) {
    struct nlmsghdr *header = (struct nlmsghdr *)bytes;
    int is_netlink = to && to->sa_family == AF_NETLINK;
    if (is_netlink && (header->nlmsg_type == RTM_NEWRULE || header->nlmsg_type == RTM_GETRULE))
        header->nlmsg_type = UNKNOWN_TYPE;
    return syscall(SYS_sendto, fd, bytes, length, flags, to, to_length);
}

int setsockopt(int fd, int level, int name, const void *value, socklen_t length) {
    if ((level == SOL_SOCKET && name == SO_MARK) || level == IPPROTO_UDP)
        return errno = ENOPROTOOPT, -1;
    return syscall(SYS_setsockopt, fd, level, name, value, length);
}

int socket(int family, int type, int protocol) {
    if (family == AF_INET6)
        return errno = EAFNOSUPPORT, -1;
    return syscall(SYS_socket, family, type, protocol);
}

int ioctl(int fd, unsigned long request, void *argument) {
    if (request == TUNSETOFFLOAD)
        return errno = EINVAL, -1;
    return syscall(SYS_ioctl, fd, request, argument);
}
