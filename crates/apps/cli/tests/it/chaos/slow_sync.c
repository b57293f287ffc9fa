// Preloaded into a node: delays its syncs while the file that SLOW_SYNC_FILE names exists, by as
// many milliseconds as that file has bytes.
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int delayed(long call, int descriptor) {
    const char *path = getenv("SLOW_SYNC_FILE");
    struct stat file;
    if (path && stat(path, &file) == 0) {
        usleep(1000 * file.st_size);
    }
    return syscall(call, descriptor);
}

int fsync(int descriptor) { return delayed(SYS_fsync, descriptor); }
int fdatasync(int descriptor) { return delayed(SYS_fdatasync, descriptor); }
