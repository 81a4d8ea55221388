/*
 * Runs the agent as the first process of its container, and restarts it as systemd would.
 *
 * The container thus outlives the agent. `docker exec starling starling set` depends on that: it restarts the agent,
 * and must still be running to take a bad setting back.
 *
 *   usage: starling-supervisor STATE_FILE PROGRAM ARGUMENT...
 *
 * SIGHUP restarts the agent, and SIGTERM ends the container. The state file holds two numbers: how often SIGHUP has
 * restarted the agent, and how often the agent has failed since. src/features/image/cli/supervisor.ts reads it.
 */

#define _GNU_SOURCE
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define STOP_SECONDS 10
#define RETRY_SECONDS_MAX 10
/* Lets `docker exec starling starling leave` print its result before the container ends. */
#define LINGER_SECONDS 2

static sigset_t signals;

/* Renames, so that a reader never sees half a line. */
static void write_state(const char *path, unsigned restarts, unsigned failures) {
    char draft[PATH_MAX];
    snprintf(draft, sizeof draft, "%s.draft", path);
    FILE *file = fopen(draft, "w");
    if (file) fprintf(file, "%u %u\n", restarts, failures);
    if (!file || fclose(file) != 0 || rename(draft, path) != 0) perror(path);
}

static pid_t start(char **command) {
    pid_t pid = fork();
    if (pid != 0) return pid;
    sigprocmask(SIG_UNBLOCK, &signals, NULL);
    execvp(command[0], command);
    perror(command[0]);
    _exit(127);
}

/* Waits for the agent to exit, and reaps orphans. Returns the signal for which it has stopped the agent, or 0. */
static int wait_for_exit(pid_t agent, int *status) {
    int request = 0;
    for (;;) {
        int received = sigwaitinfo(&signals, NULL);
        if (received == SIGCHLD) {
            for (pid_t pid; (pid = waitpid(-1, status, WNOHANG)) > 0;)
                if (pid == agent) {
                    alarm(0);
                    return request;
                }
        } else if (received == SIGALRM) {
            if (request) kill(agent, SIGKILL);
        } else if (received > 0) {
            if (!request) alarm(STOP_SECONDS);
            if (!request || received != SIGHUP) request = received;
            kill(agent, SIGTERM);
        }
    }
}

/* Returns the signal that has cut the pause short, or 0. */
static int pause_for(unsigned seconds) {
    sigset_t requests = signals;
    sigdelset(&requests, SIGCHLD);
    sigdelset(&requests, SIGALRM);
    int received = sigtimedwait(&requests, NULL, &(struct timespec){.tv_sec = seconds});
    return received > 0 ? received : 0;
}

int main(int count, char **arguments) {
    if (count < 3) {
        fputs("usage: starling-supervisor STATE_FILE PROGRAM ARGUMENT...\n", stderr);
        return 2;
    }
    const int handled[] = {SIGTERM, SIGINT, SIGHUP, SIGCHLD, SIGALRM};
    sigemptyset(&signals);
    for (size_t at = 0; at < sizeof handled / sizeof *handled; at++) sigaddset(&signals, handled[at]);
    sigprocmask(SIG_BLOCK, &signals, NULL);

    for (unsigned restarts = 0, failures = 0;;) {
        write_state(arguments[1], restarts, failures);
        int status = 1;
        pid_t agent = start(arguments + 2);
        int request = agent < 0 ? 0 : wait_for_exit(agent, &status);
        /* The agent exits with 0 only when it has left the cluster. */
        if (!request && status == 0) {
            pause_for(LINGER_SECONDS);
            return 0;
        }
        if (!request) {
            write_state(arguments[1], restarts, ++failures);
            request = pause_for(failures < RETRY_SECONDS_MAX ? failures : RETRY_SECONDS_MAX);
        }
        /* The exit code must not be 0, or Docker would not start the container at the next boot. */
        if (request && request != SIGHUP) return 128 + request;
        if (request) {
            restarts++;
            failures = 0;
        }
    }
}
