/*
 * slow-disk DIR CONTROL MOUNTPOINT: a FUSE mirror of the files in DIR, on which each read takes a set time,
 * whatever its size. Up to 64 reads are in flight, and writes are not delayed. slow-disk.ts drives it.
 *
 * CONTROL is a file that holds a `struct control`. Opening a file with O_NOATIME drops its pages from the page
 * cache, including mapped ones, which POSIX_FADV_DONTNEED would keep.
 */
#define _GNU_SOURCE
#define FUSE_USE_VERSION 312
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

static volatile struct control {
  int64_t delay_us; /* the only field that the parent writes */
  int64_t reads;
  int64_t bytes;
  int64_t weighted_us; /* the sum of all reads' times */
  int64_t busy_us;     /* the time with at least one read in flight */
} *control;
static int dir;

static int or_errno(long result) { return result < 0 ? -errno : result; }

/* Records that a read has begun (+1) or ended (-1). */
static void account(int change, size_t bytes) {
  static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
  static int64_t in_flight, last_us;
  struct timespec now;
  pthread_mutex_lock(&lock);
  clock_gettime(CLOCK_MONOTONIC, &now);
  int64_t now_us = now.tv_sec * 1000000 + now.tv_nsec / 1000;
  if (in_flight > 0) control->busy_us += now_us - last_us;
  if (change > 0) control->reads++;
  control->weighted_us += in_flight * (now_us - last_us);
  control->bytes += bytes;
  in_flight += change;
  last_us = now_us;
  pthread_mutex_unlock(&lock);
}

static int on_read(const char *path, char *to, size_t size, off_t at, struct fuse_file_info *file) {
  account(+1, size);
  if (control->delay_us > 0) usleep(control->delay_us);
  account(-1, 0);
  return or_errno(pread(file->fh, to, size, at));
}

static void *on_init(struct fuse_conn_info *connection, struct fuse_config *config) {
  /* By default, the kernel would allow only 12 asynchronous reads, and drop a file's pages when it changes. */
  connection->max_background = connection->congestion_threshold = 4096;
  connection->want &= ~FUSE_CAP_AUTO_INVAL_DATA;
  config->attr_timeout = config->entry_timeout = 3600;
  dprintf(STDOUT_FILENO, "mounted\n");
  return NULL;
}

static int on_open(const char *path, struct fuse_file_info *file) {
  int descriptor = openat(dir, path + 1, file->flags & O_ACCMODE);
  if (descriptor < 0) return -errno;
  file->fh = descriptor;
  file->keep_cache = !(file->flags & O_NOATIME);
  return 0;
}

static int on_release(const char *path, struct fuse_file_info *file) { return or_errno(close(file->fh)); }

static int on_getattr(const char *path, struct stat *out, struct fuse_file_info *file) {
  return or_errno(fstatat(dir, path + 1, out, AT_EMPTY_PATH));
}

static int on_write(const char *path, const char *from, size_t size, off_t at, struct fuse_file_info *file) {
  return or_errno(pwrite(file->fh, from, size, at));
}

static int on_truncate(const char *path, off_t size, struct fuse_file_info *file) {
  return file == NULL ? -EINVAL : or_errno(ftruncate(file->fh, size));
}

static int on_statfs(const char *path, struct statvfs *out) { return or_errno(fstatvfs(dir, out)); }

int main(int argc, char **argv) {
  if (argc != 4) return 2;
  prctl(PR_SET_PDEATHSIG, SIGTERM);
  dir = open(argv[1], O_RDONLY | O_DIRECTORY);
  control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, open(argv[2], O_RDWR), 0);
  if (dir < 0 || control == MAP_FAILED) {
    perror("slow-disk");
    return 1;
  }
  struct fuse_operations operations = {
      .init = on_init,
      .open = on_open,
      .release = on_release,
      .getattr = on_getattr,
      .read = on_read,
      .write = on_write,
      .truncate = on_truncate,
      .statfs = on_statfs,
  };
  char *args[] = {argv[0], "-f", "-o", "max_threads=64,max_idle_threads=64", argv[3]};
  return fuse_main(5, args, &operations, NULL);
}
