// quinn uses two socket options that Windows has and Wine 8 rejects. The linker's --wrap sends a
// program's calls through these functions, which hide just those rejections.
#include <string.h>
#include <winsock2.h>
#include <ws2tcpip.h>

// IP_RECVECN and IPV6_RECVECN, which older MinGW headers lack.
enum { RECEIVE_ECN = 50 };

int __real_setsockopt(SOCKET socket, int level, int option, const char *value, int length);
int __real_getsockopt(SOCKET socket, int level, int option, char *value, int *length);

// QUIC works without congestion marks.
int __wrap_setsockopt(SOCKET socket, int level, int option, const char *value, int length) {
    int result = __real_setsockopt(socket, level, option, value, length);
    int is_ip = level == IPPROTO_IP || level == IPPROTO_IPV6;
    return is_ip && option == RECEIVE_ECN ? 0 : result;
}

// quinn asks even an IPv4 socket whether it is only for IPv6.
int __wrap_getsockopt(SOCKET socket, int level, int option, char *value, int *length) {
    int result = __real_getsockopt(socket, level, option, value, length);
    if (result == SOCKET_ERROR && level == IPPROTO_IPV6 && option == IPV6_V6ONLY) {
        memset(value, 0, *length);
        return 0;
    }
    return result;
}
