/* The least that a durable write with three replicas costs.
 *
 *   floor DEPTH MILLISECONDS FILE FILE FILE
 *
 * This process is the client. It hands DEPTH blocks of 4 KiB to a primary over a
 * Unix socket and waits for one byte. The primary sends them to two replicas over
 * loopback TCP, and each of the three writes them to its own prewritten FILE with
 * O_DIRECT and O_DSYNC. There are no checksums, no index and no TLS.
 *
 * The output is nanoseconds, one number a line: the length of the run, the
 * processor time of the three servers, and then the time of each round trip. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define SERVERS 3
#define HUGE_PAGE (2 << 20)
#define MAX_TRIPS (1 << 24)

static ssize_t request_size;

static long long nanoseconds(clockid_t clock)
{
	struct timespec t;
	if (clock_gettime(clock, &t))
		err(1, "read a clock");
	return t.tv_sec * 1000000000LL + t.tv_nsec;
}

static long long processor_time(const pid_t *servers)
{
	long long sum = 0;
	for (int i = 0; i < SERVERS; i++) {
		clockid_t clock;
		if (clock_getcpuclockid(servers[i], &clock))
			errx(1, "server %d has no clock", i);
		sum += nanoseconds(clock);
	}
	return sum;
}

/* A huge page makes a request one piece of memory for the disk. */
static char *new_buffer(void)
{
	char *buffer = aligned_alloc(HUGE_PAGE, HUGE_PAGE);
	if (!buffer)
		err(1, "allocate");
	madvise(buffer, HUGE_PAGE, MADV_HUGEPAGE);
	for (ssize_t i = 0; i < request_size; i++)
		buffer[i] = random();
	return buffer;
}

static void send_all(int fd, const char *data, ssize_t size)
{
	if (send(fd, data, size, MSG_NOSIGNAL) != size)
		err(1, "send");
}

static void receive_all(int fd, char *data, ssize_t size)
{
	if (recv(fd, data, size, MSG_WAITALL) != size)
		errx(1, "a connection ended");
}

static void connect_loopback(int *near, int *far)
{
	struct sockaddr_in address = { .sin_family = AF_INET, .sin_addr = { htonl(INADDR_LOOPBACK) } };
	struct sockaddr *generic = (struct sockaddr *)&address;
	socklen_t length = sizeof address;
	int on = 1, listener = socket(AF_INET, SOCK_STREAM, 0);
	if (bind(listener, generic, length) || listen(listener, 1) || getsockname(listener, generic, &length))
		err(1, "listen on loopback");
	*near = socket(AF_INET, SOCK_STREAM, 0);
	if (connect(*near, generic, length) || (*far = accept(listener, NULL, NULL)) < 0)
		err(1, "connect on loopback");
	if (setsockopt(*near, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) ||
	    setsockopt(*far, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on))
		err(1, "set TCP_NODELAY");
	close(listener);
}

/* Starts a server that stores what comes from upstream, here and at its replicas.
 * It runs until it is killed, at the latest with the client. */
static pid_t start_server(const char *path, int upstream, const int *replicas, int replica_count)
{
	pid_t pid = fork();
	if (pid < 0)
		err(1, "fork");
	if (pid > 0) {
		close(upstream);
		for (int i = 0; i < replica_count; i++)
			close(replicas[i]);
		return pid;
	}
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	int file = open(path, O_WRONLY | O_DIRECT | O_DSYNC);
	if (file < 0)
		err(1, "open %s", path);
	off_t requests = lseek(file, 0, SEEK_END) / request_size;
	if (requests < 1)
		errx(1, "%s is too short", path);
	char *buffer = new_buffer(), reply = 1;
	for (off_t n = 0;; n++) {
		receive_all(upstream, buffer, request_size);
		for (int i = 0; i < replica_count; i++)
			send_all(replicas[i], buffer, request_size);
		if (pwrite(file, buffer, request_size, n % requests * request_size) != request_size)
			err(1, "write %s", path);
		for (int i = 0; i < replica_count; i++)
			receive_all(replicas[i], &reply, 1);
		send_all(upstream, &reply, 1);
	}
}

static void round_trip(int primary, const char *buffer)
{
	char reply;
	send_all(primary, buffer, request_size);
	receive_all(primary, &reply, 1);
}

int main(int argc, char **argv)
{
	if (argc != 3 + SERVERS)
		errx(2, "usage: floor DEPTH MILLISECONDS FILE FILE FILE");
	request_size = atol(argv[1]) * 4096;
	long long duration = atoll(argv[2]) * 1000000;
	if (request_size < 1 || request_size > HUGE_PAGE || duration < 1)
		errx(2, "DEPTH is 1 to 512, and MILLISECONDS at least 1");

	pid_t servers[SERVERS];
	int replicas[SERVERS - 1], client[2];
	for (int i = 1; i < SERVERS; i++) {
		int upstream;
		connect_loopback(&replicas[i - 1], &upstream);
		servers[i] = start_server(argv[3 + i], upstream, NULL, 0);
	}
	if (socketpair(AF_UNIX, SOCK_STREAM, 0, client))
		err(1, "make a Unix socket");
	servers[0] = start_server(argv[3], client[1], replicas, SERVERS - 1);

	char *buffer = new_buffer();
	long long *trips = calloc(MAX_TRIPS, sizeof *trips);
	if (!trips)
		err(1, "allocate");
	round_trip(client[0], buffer); /* the servers' start is not measured */
	long long used = -processor_time(servers), start = nanoseconds(CLOCK_MONOTONIC), last = start;
	int count = 0;
	while (last - start < duration && count < MAX_TRIPS) {
		round_trip(client[0], buffer);
		long long now = nanoseconds(CLOCK_MONOTONIC);
		trips[count++] = now - last;
		last = now;
	}
	used += processor_time(servers);
	for (int i = SERVERS - 1; i >= 0; i--) { /* the primary last, or the replicas would complain */
		kill(servers[i], SIGKILL);
		waitpid(servers[i], NULL, 0);
	}

	printf("%lld\n%lld\n", last - start, used);
	for (int i = 0; i < count; i++)
		printf("%lld\n", trips[i]);
	return 0;
}
