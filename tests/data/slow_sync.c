/* Preloaded into a node, this makes every sync take 50 ms longer. */
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    usleep(50000);
    return (int)syscall(SYS_fdatasync, fd);
}

int fsync(int fd) {
    usleep(50000);
    return (int)syscall(SYS_fsync, fd);
}
