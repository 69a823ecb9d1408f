// SPDX-License-Identifier: Apache-2.0
/* The local directory of `tally apply`.
 *
 * Whatever is missing here is deleted from the prefix, so every error is fatal.
 * Each file is hashed once, and verified whenever it is read again. The bytes
 * that are compared, checked and stored are therefore the same. */
#include <config.h>

#include "cli/tree/apply.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/process_group.h"

static volatile sig_atomic_t is_interrupted;

struct apply_node *apply_add(struct apply *a, char *key)
{
	if (a->count == a->capacity) {
		a->capacity = 2 * a->capacity + 64;
		a->nodes =
		    reallocarray(a->nodes, a->capacity, sizeof(*a->nodes));
		tally_assert(a->nodes);
	}
	a->nodes[a->count] = (struct apply_node){.key = key};
	return &a->nodes[a->count++];
}

static int on_compare_nodes(const void *a, const void *b)
{
	const struct apply_node *x = a, *y = b;

	return strcmp(x->key, y->key);
}

void apply_sort(struct apply *a)
{
	qsort(a->nodes, a->count, sizeof(*a->nodes), on_compare_nodes);
}

void apply_set_value(
    struct apply_node *n, struct entry *e, struct tally_bytes value)
{
	char **copy = &n->values[e == &n->stored];

	*copy = value.len ? tally_memdup(value.p, value.len) : NULL;
	e->value = tally_bytes(value.len ? *copy : "", value.len);
}

/* Return the name of a key relative to the directory. */
static const char *name_of(const struct apply *a, const char *key)
{
	const size_t len = strlen(a->prefix);

	return strlen(key) < len ? "." : key + len;
}

static int refuse(
    const struct apply *a, const char *key, int err, const char *text)
{
	char *path = tally_format("%s/%s", a->cli->args[0], name_of(a, key));
	const int status = bulk_fail(a->cli, tally_bytes_str(path), err, text);

	free(path);
	return status;
}

static int fail_system(const struct apply *a, const char *key)
{
	return refuse(a, key, tally_err_from_errno(errno), strerror(errno));
}

static int fail_file(const struct apply *a, int err, struct tally_errmsg *msg)
{
	return bulk_fail(
	    a->cli, tally_bytes_str(a->cli->cmd->name), err, msg->text);
}

/* --- Listing */

/* Open a local entry. Only a link that the user wants followed is followed. */
static int open_node(
    const struct apply *a, const struct apply_node *n, int flags, int *out_fd)
{
	const char *name = name_of(a, n->key);
	struct tally_errmsg msg;
	int err;

	if (n->followed_len) {
		*out_fd =
		    openat(a->top.fd, name, flags | O_NONBLOCK | O_CLOEXEC);
		return *out_fd < 0 ? fail_system(a, n->key) : CLI_DONE;
	}
	err = tally_file_open(&a->top, name, flags, out_fd, &msg);
	return err ? fail_file(a, err, &msg) : CLI_DONE;
}

/* Report whether the relative link n, in the directory fd, may lead out of the
 * tree, or out of the followed directory that contains it. */
static bool leaves_tree(const struct apply *a, const struct apply_node *n,
    int fd, const char *target)
{
	struct tally_bytes rest = tally_bytes_str(target);
	bool has_passed_link = false;
	size_t depth = 0;

	for (const char *p = n->key + (n->followed_len ? n->followed_len + 1
						       : strlen(a->prefix));
	     *p; p++)
		depth += *p == '/';
	while (rest.len) {
		const struct tally_bytes part = tally_bytes_cut(&rest, '/');
		char *path = tally_memdup(
		    target, (size_t)((const char *)part.p - target) + part.len);
		struct stat st;

		has_passed_link |=
		    !fstatat(fd, path, &st, AT_SYMLINK_NOFOLLOW) &&
		    S_ISLNK(st.st_mode);
		free(path);
		if (!tally_bytes_eq(part, tally_bytes_str("..")))
			depth += part.len &&
				 !tally_bytes_eq(part, tally_bytes_str("."));
		else if (has_passed_link || !depth--)
			return true;
	}
	return false;
}

/* Report whether the directory st is, or has led to, the parent of n. */
static bool is_ancestor(
    const struct apply *a, const struct apply_node *n, const struct stat *st)
{
	char *path = tally_strdup(name_of(a, n->key));
	bool is_found = false;
	struct stat above;

	while (!is_found && *path) {
		path[tally_path_parent(tally_bytes_str(path))] = '\0';
		is_found = !fstatat(a->top.fd, path, &above, AT_EMPTY_PATH) &&
			   above.st_dev == st->st_dev &&
			   above.st_ino == st->st_ino;
	}
	free(path);
	return is_found;
}

/* Read the link "name" into n or, if it is to be followed, replace *st. A link
 * that leaves the tree would dangle on the hosts, or name another file. */
static int take_link(const struct apply *a, struct apply_node *n, int fd,
    const char *name, struct stat *st)
{
	const char *policy = a->cli->given[CLI_LINKS];
	char target[PATH_MAX];
	const ssize_t len = readlinkat(fd, name, target, sizeof(target) - 1);

	if (len < 0)
		return fail_system(a, n->key);
	target[len] = '\0';
	if (*target == '/' || (policy && strcmp(policy, "keep") == 0) ||
	    !leaves_tree(a, n, fd, target)) {
		apply_set_value(n, &n->local, tally_bytes_str(target));
		return CLI_DONE;
	}
	if (!policy)
		return refuse(a, n->key, TALLY_EINVAL,
		    "this link leads out of the directory, so nothing was applied; "
		    "add --links follow to store what it points to, or --links keep to store the link");
	n->followed_len = strlen(n->key);
	return fstatat(fd, name, st, 0) < 0 ? fail_system(a, n->key) : CLI_DONE;
}

/* Fill in a node from the entry "name" of the directory fd. */
static int describe(
    const struct apply *a, struct apply_node *n, int fd, const char *name)
{
	const bool is_blob = a->space == TALLY_SPACE_BLOBS;
	struct entry *e = &n->local;
	struct tally_errmsg msg;
	struct stat st;
	int status;

	if (dump_check_key(tally_bytes_str(n->key), &msg))
		return refuse(a, n->key, TALLY_EINVAL, msg.text);
	if (fstatat(fd, name, &st, AT_SYMLINK_NOFOLLOW) < 0)
		return fail_system(a, n->key);
	if (S_ISLNK(st.st_mode) && (status = take_link(a, n, fd, name, &st)))
		return status;
	e->kind = TALLY_KIND_DIR;
	e->mode = st.st_mode & (S_ISDIR(st.st_mode) ? 03777 : 0777);
	if (S_ISLNK(st.st_mode)) {
		e->kind = TALLY_KIND_SYMLINK;
	} else if (S_ISREG(st.st_mode)) {
		e->kind = TALLY_KIND_FILE;
		e->is_blob = is_blob;
		if ((uint64_t)st.st_size >
		    (is_blob ? BLOB_SIZE_MAX : TALLY_VALUE_HARD_MAX))
			return refuse(a, n->key, TALLY_ETOOBIG,
			    is_blob
				? "the file is too large for a blob"
				: "the file is too large for a key; use a PREFIX below /blobs");
	} else if (!S_ISDIR(st.st_mode)) {
		return refuse(a, n->key, TALLY_EINVAL,
		    "only files, directories and symbolic links can be applied; remove it");
	} else if (n->followed_len && is_ancestor(a, n, &st)) {
		return refuse(a, n->key, TALLY_EINVAL,
		    "following the links leads in a circle; remove the link, or use --links keep");
	}
	return CLI_DONE;
}

static bool is_skipped(const char *name)
{
	return !strcmp(name, ".") || !strcmp(name, "..") ||
	       !strcmp(name, ".git");
}

/* Append the children of the node at this index. */
static int list(struct apply *a, size_t index)
{
	const char *key = a->nodes[index].key;
	int fd, status =
		    open_node(a, &a->nodes[index], O_RDONLY | O_DIRECTORY, &fd);
	DIR *dir = status ? NULL : fdopendir(fd);

	if (status)
		return status;
	tally_assert(dir);
	while (!status) {
		const struct dirent *d;
		struct apply_node *child;

		errno = 0;
		d = readdir(dir);
		if (!d) {
			status = errno ? fail_system(a, key) : CLI_DONE;
			break;
		}
		if (is_skipped(d->d_name))
			continue;
		a->nodes[index].has_children = true;
		child = apply_add(a, tally_format("%s/%s", key, d->d_name));
		child->followed_len = a->nodes[index].followed_len;
		status = describe(a, child, fd, d->d_name);
	}
	(void)closedir(dir);
	return status;
}

/* --- Contents */

void apply_hash(struct tally_bytes chunk, uint8_t out[BLOB_HASH_LEN])
{
	(void)crypto_generichash(
	    out, BLOB_HASH_LEN, chunk.p, chunk.len, NULL, 0);
}

/* Pass the chunks of a file to on_chunk, up to the end of the file. */
static int read_chunks(struct apply *a, const struct apply_node *n,
    apply_chunk_fn on_chunk, void *arg)
{
	int fd, status = apply_check_signals(a);
	size_t len = BLOB_CHUNK;
	FILE *in;

	if (status || (status = open_node(a, n, O_RDONLY, &fd)))
		return status;
	in = fdopen(fd, "r");
	tally_assert(in);
	while (!status && len == BLOB_CHUNK) {
		len = fread(a->chunk, 1, BLOB_CHUNK, in);
		status = ferror(in) ? fail_system(a, n->key)
				    : apply_check_signals(a);
		if (!status && len)
			status = on_chunk(tally_bytes(a->chunk, len), arg);
	}
	(void)fclose(in);
	return status;
}

struct rereading {
	struct apply *apply;
	const struct apply_node *node;
	struct tally_bytes hashes; /* of the remaining chunks */
	apply_chunk_fn on_chunk;   /* may be NULL */
	void *arg;
};

static int fail_changed(const struct apply *a, const struct apply_node *n)
{
	return refuse(a, n->key, TALLY_ECOMPARE,
	    a->scratch
		? "the check has changed its copy of this file, which it must only read; "
		  "nothing was applied"
		: "the file has changed since it was compared; "
		  "nothing was applied, so run the command again");
}

static int on_reread(struct tally_bytes chunk, void *arg)
{
	struct rereading *r = arg;
	uint8_t hash[BLOB_HASH_LEN];

	apply_hash(chunk, hash);
	if (!tally_bytes_starts(r->hashes, tally_bytes(hash, sizeof(hash))))
		return fail_changed(r->apply, r->node);
	r->hashes.p += sizeof(hash);
	r->hashes.len -= sizeof(hash);
	return r->on_chunk ? r->on_chunk(chunk, r->arg) : CLI_DONE;
}

int apply_scan(struct apply *a, const struct apply_node *n,
    apply_chunk_fn on_chunk, void *arg)
{
	struct rereading r = {a, n, n->local.value, on_chunk, arg};
	const int status = read_chunks(a, n, on_reread, &r);

	return !status && r.hashes.len ? fail_changed(a, n) : status;
}

static int on_loaded(struct tally_bytes chunk, void *out)
{
	tally_buf_put(out, chunk.p, chunk.len);
	return CLI_DONE;
}

int apply_load(
    struct apply *a, const struct apply_node *n, struct tally_buf *out)
{
	const int status = n->local.kind == TALLY_KIND_FILE
			       ? apply_scan(a, n, on_loaded, out)
			       : on_loaded(n->local.value, out);

	return !status && out->err
		   ? refuse(a, n->key, out->err, tally_err_text(out->err))
		   : status;
}

/* --- The first reading, and the copy */

struct reading {
	struct apply *apply;
	struct apply_node *node;
	struct tally_buf hashes;
	int copy_fd; /* -1 if there is none */
};

static int fail_copy(const struct apply *a)
{
	char *text = tally_format(
	    "cannot copy the directory for --check: %s; set TMPDIR to another place",
	    strerror(errno));
	const int status = cli_fail(a->cli, a->scratch, TALLY_EIO, text);

	free(text);
	return status;
}

static int on_first_read(struct tally_bytes chunk, void *arg)
{
	struct reading *r = arg;
	uint8_t hash[BLOB_HASH_LEN];

	apply_hash(chunk, hash);
	tally_buf_put(&r->hashes, hash, sizeof(hash));
	tally_assert(!r->hashes.err);
	r->node->local.blob_size += chunk.len;
	return r->copy_fd >= 0 && tally_file_write(r->copy_fd, chunk)
		   ? fail_copy(r->apply)
		   : CLI_DONE;
}

/* Hash a file, and copy any entry to the directory copy_dir unless that is -1.
 * The owner must be able to read the copy and to remove it. */
static int take(struct apply *a, struct apply_node *n, int copy_dir)
{
	struct reading r = {.apply = a, .node = n, .copy_fd = -1};
	const char *name = name_of(a, n->key);
	struct entry *e = &n->local;
	int status = CLI_DONE;

	if (e->kind != TALLY_KIND_FILE && copy_dir < 0)
		return CLI_DONE;
	if (e->kind == TALLY_KIND_SYMLINK)
		return symlinkat((const char *)e->value.p, copy_dir, name)
			   ? fail_copy(a)
			   : CLI_DONE;
	if (e->kind == TALLY_KIND_DIR)
		return (n != a->nodes && mkdirat(copy_dir, name, 0700)) ||
			       fchmodat(copy_dir, name, e->mode | 0700, 0)
			   ? fail_copy(a)
			   : CLI_DONE;
	if (copy_dir >= 0) {
		r.copy_fd = openat(copy_dir, name,
		    O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
		if (r.copy_fd < 0 || fchmod(r.copy_fd, e->mode | 0400))
			status = fail_copy(a);
	}
	tally_buf_init(&r.hashes, SIZE_MAX);
	if (!status)
		status = read_chunks(a, n, on_first_read, &r);
	apply_set_value(n, e, tally_buf_bytes(&r.hashes));
	tally_buf_fini(&r.hashes);
	if (r.copy_fd >= 0 && close(r.copy_fd) && !status)
		status = fail_copy(a);
	return status;
}

static void on_signal(int number)
{
	(void)number;
	is_interrupted = 1;
}

void apply_defer_signals(bool yields_to_user)
{
	static const int signals[] = {SIGHUP, SIGINT, SIGPIPE, SIGTERM};
	struct sigaction old, action = {.sa_handler = on_signal};

	for (size_t i = 0; i < sizeof(signals) / sizeof(*signals); i++) {
		action.sa_flags = SA_RESTART;
		if (yields_to_user && signals[i] == SIGINT)
			action.sa_flags |= (int)SA_RESETHAND;
		if (!sigaction(signals[i], NULL, &old) &&
		    old.sa_handler != SIG_IGN)
			(void)sigaction(signals[i], &action, NULL);
	}
}

bool apply_is_interrupted(void)
{
	return is_interrupted;
}

static bool on_poll(void *arg)
{
	(void)arg;
	return is_interrupted;
}

int apply_check_signals(const struct apply *a)
{
	return is_interrupted ? cli_fail(a->cli, a->cli->cmd->name, TALLY_EINTR,
				    "interrupted; nothing was applied")
			      : CLI_DONE;
}

/* The copy may hold secrets, so it is inside a private directory, and signals
 * are deferred until it has been removed. */
static int make_scratch(struct apply *a, struct tally_dir *out)
{
	struct tally_errmsg msg;
	struct tally_path path;
	int err = tally_tmpdir_check(&msg);

	if (err)
		return fail_file(a, err, &msg);
	apply_defer_signals(false);
	a->scratch = tally_format("%s/tally-apply-XXXXXX", tally_tmpdir());
	if (!mkdtemp(a->scratch))
		return fail_copy(a);
	err = tally_file_join(a->scratch, "staged", &path, &msg);
	if (err || (err = tally_dir_create(NULL, path.s, &msg)) ||
	    (err = tally_dir_open(NULL, path.s, out, &msg)))
		return fail_file(a, err, &msg);
	return CLI_DONE;
}

int apply_source_open(struct apply *a, const char *path)
{
	struct tally_dir copy = {.fd = -1};
	struct tally_errmsg msg;
	int status, err = tally_dir_open(NULL, path, &a->top, &msg);

	if (err)
		return fail_file(a, err, &msg);
	a->chunk = tally_alloc(BLOB_CHUNK);
	status = describe(a,
	    apply_add(a, tally_memdup(a->prefix, strlen(a->prefix) - 1)),
	    a->top.fd, ".");
	for (size_t i = 0; !status && i < a->count; i++)
		if (a->nodes[i].local.kind == TALLY_KIND_DIR)
			status = list(a, i);
	apply_sort(a);
	if (!status && a->cli->given[CLI_CHECK])
		status = make_scratch(a, &copy);
	for (size_t i = 0; !status && i < a->count; i++)
		status = take(a, &a->nodes[i], copy.fd);
	if (copy.fd >= 0) {
		tally_dir_close(&a->top);
		a->top = copy;
	}
	return status;
}

void apply_source_close(struct apply *a)
{
	tally_dir_close(&a->top);
	if (a->scratch)
		(void)tally_file_remove_tree(NULL, a->scratch, NULL);
	for (struct apply_node *n = a->nodes; a->count--; n++) {
		free(n->key);
		free(n->values[0]);
		free(n->values[1]);
	}
	free(a->nodes);
	free(a->scratch);
	free(a->chunk);
}

/* Fail unless the copy of a local entry has its type and contents. */
static int verify_copy(struct apply *a, const struct apply_node *n)
{
	const struct entry *e = &n->local;
	const char *name = name_of(a, n->key);
	struct apply_node now = {.key = n->key};
	struct stat unused;
	int status = CLI_DONE;

	if (fstatat(a->top.fd, name, &unused, AT_SYMLINK_NOFOLLOW) == 0)
		status = describe(a, &now, a->top.fd, name);
	if (!status && (now.local.kind != e->kind ||
			   (e->kind == TALLY_KIND_SYMLINK &&
			       !tally_bytes_eq(now.local.value, e->value))))
		status = fail_changed(a, n);
	free(now.values[0]);
	return status || e->kind != TALLY_KIND_FILE
		   ? status
		   : apply_scan(a, n, NULL, NULL);
}

int apply_check(struct apply *a)
{
	struct tally_errmsg why, msg;
	int err, status = CLI_DONE;

	err = setenv("TALLY_STAGED", a->top.path, 1)
		  ? tally_fail(&why, TALLY_ENOMEM, "could not be run")
		  : process_group_run(a->cli->given[CLI_CHECK], 0, false,
			on_poll, NULL, &why);
	if (err) {
		(void)tally_fail(
		    &msg, err, "the check %s; nothing was applied", why.text);
		return fail_file(a, err, &msg);
	}
	for (size_t i = 0; !status && i < a->count; i++)
		if (a->nodes[i].local.kind)
			status = verify_copy(a, &a->nodes[i]);
	return status;
}
