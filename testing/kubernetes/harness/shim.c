// The pod network, as a library for LD_PRELOAD. It needs no privileges and changes nothing on the machine.
//
//   STANDIN_DNS        a folder with a file for each name, which lists its addresses. No other name resolves
//   STANDIN_NAMESPACE  the namespace whose names resolve without a suffix
//   STANDIN_IP         the pod's address: it takes the place of 0.0.0.0 and [::] in bind
//   STANDIN_HOSTNAME   the pod's name
//
// Pods and services live in 127.128.0.0/9. There, low ports are shifted behind the program's back, so that a pod's 9092 does not
// collide with another program's 0.0.0.0:9092. Connections to addresses that are not loopback are refused.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <ctype.h>
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

enum { LOW_PORTS = 10000, SHIFT = 20011 };

// The IPv4 address in an IPv4 or IPv4-mapped socket address, or NULL.
static unsigned char *ipv4(struct sockaddr_storage *address) {
  struct in6_addr *six = &((struct sockaddr_in6 *)address)->sin6_addr;
  if (address->ss_family == AF_INET) return (unsigned char *)&((struct sockaddr_in *)address)->sin_addr;
  return address->ss_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(six) ? six->s6_addr + 12 : NULL;
}

// Swaps the low ports with those SHIFT above them, so it is its own inverse. Both families keep the port in the same place.
static void swap_port(struct sockaddr_storage *address) {
  unsigned char *ip = ipv4(address);
  if (!ip || ip[0] != 127 || ip[1] < 128) return;
  in_port_t *place = &((struct sockaddr_in *)address)->sin_port;
  int port = ntohs(*place);
  if (port > 0 && port < LOW_PORTS) *place = htons(port + SHIFT);
  if (port > SHIFT && port < SHIFT + LOW_PORTS) *place = htons(port - SHIFT);
}

static int copy_inet(struct sockaddr_storage *copy, const struct sockaddr *address, socklen_t length) {
  if (!address || length < sizeof(struct sockaddr_in) || length > sizeof *copy) return 0;
  memset(copy, 0, sizeof *copy);
  memcpy(copy, address, length);
  return copy->ss_family == AF_INET || copy->ss_family == AF_INET6;
}

int bind(int socket, __CONST_SOCKADDR_ARG address, socklen_t length) {
  struct sockaddr_storage copy;
  if (!copy_inet(&copy, address.__sockaddr__, length)) return REAL(bind)(socket, address, length);
  const char *own = getenv("STANDIN_IP");
  struct in6_addr *six = &((struct sockaddr_in6 *)&copy)->sin6_addr;
  if (own && copy.ss_family == AF_INET6 && IN6_IS_ADDR_UNSPECIFIED(six)) six->s6_addr[10] = six->s6_addr[11] = 0xff;
  unsigned char *ip = ipv4(&copy);
  if (own && ip && !memcmp(ip, "\0\0\0\0", 4)) inet_pton(AF_INET, own, ip);
  swap_port(&copy);
  return REAL(bind)(socket, (const struct sockaddr *)&copy, length);
}

int connect(int socket, __CONST_SOCKADDR_ARG address, socklen_t length) {
  struct sockaddr_storage copy;
  if (!copy_inet(&copy, address.__sockaddr__, length)) return REAL(connect)(socket, address, length);
  unsigned char *ip = ipv4(&copy);
  if (ip ? ip[0] != 127 : !IN6_IS_ADDR_LOOPBACK(&((struct sockaddr_in6 *)&copy)->sin6_addr)) {
    errno = ENETUNREACH;
    return -1;
  }
  swap_port(&copy);
  return REAL(connect)(socket, (const struct sockaddr *)&copy, length);
}

static int unshifted(int status, struct sockaddr *address, socklen_t room, socklen_t length) {
  struct sockaddr_storage copy;
  if (status == 0 && length <= room && copy_inet(&copy, address, length)) {
    swap_port(&copy);
    memcpy(address, &copy, length);
  }
  return status;
}

int getsockname(int socket, __SOCKADDR_ARG address, socklen_t *length) {
  socklen_t room = *length;
  int status = REAL(getsockname)(socket, address, length);
  return unshifted(status, address.__sockaddr__, room, *length);
}

int getpeername(int socket, __SOCKADDR_ARG address, socklen_t *length) {
  socklen_t room = *length;
  int status = REAL(getpeername)(socket, address, length);
  return unshifted(status, address.__sockaddr__, room, *length);
}

int gethostname(char *name, size_t room) {
  const char *own = getenv("STANDIN_HOSTNAME");
  if (!own) return REAL(gethostname)(name, room);
  snprintf(name, room, "%s", own);
  return 0;
}

// Opens the file of a name, by the search list of a pod's resolv.conf.
static FILE *records(const char *host) {
  const char *folder = getenv("STANDIN_DNS"), *namespace = getenv("STANDIN_NAMESPACE");
  char name[256], own[128], path[4096];
  size_t length = strlen(host);
  if (!folder || length == 0 || length >= sizeof name || host[0] == '.' || strchr(host, '/')) return NULL;
  for (size_t i = 0; i <= length; i++) name[i] = (char)tolower(host[i]);
  if (name[length - 1] == '.') name[length - 1] = 0;
  snprintf(own, sizeof own, ".%s.svc.cluster.local", namespace ? namespace : "default");
  const char *suffixes[] = {own, ".svc.cluster.local", ".cluster.local", ""};
  for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
    snprintf(path, sizeof path, "%s/%s%s", folder, name, suffixes[i]);
    FILE *file = fopen(path, "re");
    if (file) return file;
  }
  return NULL;
}

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
  struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
  numeric.ai_flags = (numeric.ai_flags | AI_NUMERICHOST) & ~AI_ADDRCONFIG;
  const char *own = getenv("STANDIN_HOSTNAME");
  if (host && !strcmp(host, "localhost")) host = "127.0.0.1";
  if (host && own && !strcmp(host, own)) host = getenv("STANDIN_IP");
  int status = REAL(getaddrinfo)(host, service, &numeric, result);
  FILE *file = status == EAI_NONAME && host ? records(host) : NULL;
  if (!file) return status;
  // glibc frees a list entry by entry, so lists can be joined.
  char ip[64];
  for (struct addrinfo **end = result; fscanf(file, "%63s", ip) == 1;) {
    if (REAL(getaddrinfo)(ip, service, &numeric, end) != 0) continue;
    status = 0;
    while (*end) end = &(*end)->ai_next;
  }
  fclose(file);
  return status;
}
