/* SPDX-License-Identifier: Apache-2.0
 *
 * What stands in for LMDB after `configure --disable-server`. The code that
 * reads backups refers to the store throughout, so the store is still compiled,
 * but store_open() refuses before any of these functions is called.
 */
#ifndef TALLY_STORE_ABSENT_LMDB_H
#define TALLY_STORE_ABSENT_LMDB_H

#include <stddef.h>

typedef struct MDB_env MDB_env;
typedef struct MDB_txn MDB_txn;
typedef struct MDB_cursor MDB_cursor;
typedef unsigned MDB_dbi;
typedef struct {
	size_t mv_size;
	void *mv_data;
} MDB_val;
typedef struct {
	size_t me_mapsize, me_last_pgno;
} MDB_envinfo;
typedef struct {
	unsigned ms_psize;
	size_t ms_branch_pages, ms_leaf_pages, ms_overflow_pages, ms_entries;
} MDB_stat;

// clang-format off
typedef enum {
	MDB_FIRST, MDB_GET_CURRENT, MDB_LAST, MDB_NEXT, MDB_PREV, MDB_SET_RANGE,
} MDB_cursor_op;

enum { MDB_INTEGERKEY = 8 }; /* as in the file, which page_reader.c parses */
enum { /* flags and errors; the values need only differ */
	MDB_APPEND = 1000, MDB_BAD_DBI, MDB_BAD_TXN, MDB_CORRUPTED,
	MDB_CP_COMPACT, MDB_CREATE, MDB_CURSOR_FULL, MDB_INCOMPATIBLE,
	MDB_INVALID, MDB_KEYEXIST, MDB_MAP_FULL, MDB_MAP_RESIZED,
	MDB_NOMETASYNC, MDB_NOOVERWRITE, MDB_NORDAHEAD, MDB_NOSYNC,
	MDB_NOTFOUND, MDB_NOTLS, MDB_PAGE_FULL, MDB_PAGE_NOTFOUND, MDB_RDONLY,
	MDB_RESERVE, MDB_TXN_FULL, MDB_VERSION_MISMATCH,
};

/* Each is an alias of abort(3). */
typedef int lmdb_function(const void *handle, ...);
#define ABSENT(name) lmdb_function mdb_##name __asm__("abort");
ABSENT(cursor_close) ABSENT(cursor_del) ABSENT(cursor_get) ABSENT(cursor_open)
ABSENT(dbi_open) ABSENT(del) ABSENT(env_close) ABSENT(env_copyfd2)
ABSENT(env_create) ABSENT(env_get_fd) ABSENT(env_info) ABSENT(env_open)
ABSENT(env_set_mapsize) ABSENT(env_set_maxdbs) ABSENT(env_set_maxreaders)
ABSENT(env_stat) ABSENT(env_sync) ABSENT(get) ABSENT(put) ABSENT(reader_check)
ABSENT(reader_list) ABSENT(stat) ABSENT(txn_abort) ABSENT(txn_begin)
ABSENT(txn_commit) ABSENT(txn_renew) ABSENT(txn_reset)
#undef ABSENT
// clang-format on

#define mdb_strerror(code) ((void)(code), "LMDB is absent")

#endif
