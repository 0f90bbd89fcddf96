//go:build ignore

// guest.sh builds this library, and the tests preload it into User-mode Linux. It is no part of the Go package.
//
// User-mode Linux 6.1 restores the vector registers of its processes from a buffer of a fixed size. The kernel accepts
// only the processor's whole XSAVE area, which is larger on processors with AMX, and so the first process dies. This
// wrapper pads the buffer with zeros. They stand for the AMX registers, which no process of a guest may use.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <linux/ptrace.h>
#include <string.h>
#include <sys/uio.h>

static long (*next)(int, int, void *, void *);

__attribute__((constructor)) static void find_next(void) { next = dlsym(RTLD_NEXT, "ptrace"); }

long ptrace(int request, int pid, void *address, void *data) {
	static char area[1 << 16]; // the guest's kernel has one thread, and a small stack
	static struct iovec whole;
	struct iovec *part = data;

	if (request != PTRACE_SETREGSET || (long)address != NT_X86_XSTATE)
		return next(request, pid, address, data);
	if (!whole.iov_base) {
		struct iovec asked = {area, sizeof area};
		if (next(PTRACE_GETREGSET, pid, address, &asked) < 0)
			return -1;
		whole = asked;
		memset(area, 0, sizeof area);
	}
	memcpy(area, part->iov_base, part->iov_len);
	return next(request, pid, address, &whole);
}
