/* Prepares a process for faults under which it keeps answering, as an LD_PRELOAD library.
 *
 * - No sync returns while the file SICKNESS_DIR/PID.stall exists. If SICKNESS_WRITES is set, writes to files with
 *   that text in their path stall instead.
 * - Connections to a port are reset at their next write while the file SICKNESS_DIR/PORT.blocked exists.
 * - Each outgoing connection has the process id as its mark, so that a firewall can tell apart the nodes of a network
 *   namespace.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static void stall(void) {
	char path[PATH_MAX];
	const char *folder = getenv("SICKNESS_DIR");
	if (folder) {
		snprintf(path, sizeof path, "%s/%d.stall", folder, getpid());
		while (!access(path, F_OK))
			usleep(50000);
	}
}

ssize_t write(int fd, const void *bytes, size_t length) {
	static ssize_t (*next)(int, const void *, size_t);
	const char *part = getenv("SICKNESS_WRITES");
	if (part) {
		char link[32], path[PATH_MAX] = "";
		snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
		if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, part))
			stall();
	}
	if (!next)
		next = dlsym(RTLD_NEXT, "write");
	return next(fd, bytes, length);
}

static int is_blocked(int fd) {
	char path[PATH_MAX];
	struct sockaddr_in peer;
	socklen_t length = sizeof peer;
	const char *folder = getenv("SICKNESS_DIR");
	if (!folder || getpeername(fd, (struct sockaddr *)&peer, &length) || peer.sin_family != AF_INET)
		return 0;
	snprintf(path, sizeof path, "%s/%d.blocked", folder, ntohs(peer.sin_port));
	return !access(path, F_OK);
}

/* Both TLS and HTTP/2 send with this call. */
ssize_t writev(int fd, const struct iovec *parts, int count) {
	static ssize_t (*next)(int, const struct iovec *, int);
	if (is_blocked(fd)) {
		errno = ECONNRESET;
		return -1;
	}
	if (!next)
		next = dlsym(RTLD_NEXT, "writev");
	return next(fd, parts, count);
}

static int sync_after_stall(const char *call, int fd) {
	if (!getenv("SICKNESS_WRITES"))
		stall();
	/* The next library may be the forgetting disk. */
	int (*next)(int) = dlsym(RTLD_NEXT, call);
	return next(fd);
}

int fsync(int fd) { return sync_after_stall("fsync", fd); }
int fdatasync(int fd) { return sync_after_stall("fdatasync", fd); }

int connect(int fd, const struct sockaddr *address, socklen_t length) {
	int mark = getpid();
	/* This fails without root, which the firewall needs too. */
	setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof mark);
	return syscall(SYS_connect, fd, address, length);
}
