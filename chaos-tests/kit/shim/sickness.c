/* Prepares a process for faults under which it keeps answering, as an LD_PRELOAD library.
 *
 * - No sync returns while the file SICKNESS_DIR/PID.stall exists.
 * - Each outgoing connection has the process id as its mark, so that a firewall can tell apart the nodes of a network
 *   namespace.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_after_stall(const char *call, int fd) {
	char path[PATH_MAX];
	const char *folder = getenv("SICKNESS_DIR");
	if (folder) {
		snprintf(path, sizeof path, "%s/%d.stall", folder, getpid());
		while (!access(path, F_OK))
			usleep(50000);
	}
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
