/* SPDX-License-Identifier: Apache-2.0
 *
 * libarchive, loaded on first use (library.h).
 */
#ifndef TALLY_BASE_LIBARCHIVE_H
#define TALLY_BASE_LIBARCHIVE_H

#include <archive.h>
#include <archive_entry.h>

#include "base/err.h"

#define LIBARCHIVE_FUNCTIONS(X)                                                \
	X(entry_clear)                                                         \
	X(entry_copy_pathname)                                                 \
	X(entry_copy_symlink)                                                  \
	X(entry_filetype)                                                      \
	X(entry_free)                                                          \
	X(entry_gid)                                                           \
	X(entry_hardlink)                                                      \
	X(entry_mtime)                                                         \
	X(entry_mtime_nsec)                                                    \
	X(entry_new)                                                           \
	X(entry_pathname)                                                      \
	X(entry_perm)                                                          \
	X(entry_set_filetype)                                                  \
	X(entry_set_gid)                                                       \
	X(entry_set_mode)                                                      \
	X(entry_set_mtime)                                                     \
	X(entry_set_perm)                                                      \
	X(entry_set_size)                                                      \
	X(entry_set_uid)                                                       \
	X(entry_size)                                                          \
	X(entry_stat)                                                          \
	X(entry_symlink)                                                       \
	X(entry_uid)                                                           \
	X(entry_xattr_add_entry)                                               \
	X(entry_xattr_next)                                                    \
	X(entry_xattr_reset)                                                   \
	X(error_string)                                                        \
	X(filter_count)                                                        \
	X(read_data)                                                           \
	X(read_disk_descend)                                                   \
	X(read_disk_new)                                                       \
	X(read_disk_open)                                                      \
	X(read_disk_set_behavior)                                              \
	X(read_disk_set_symlink_physical)                                      \
	X(read_free)                                                           \
	X(read_new)                                                            \
	X(read_next_header)                                                    \
	X(read_open_fd)                                                        \
	X(read_open_FILE)                                                      \
	X(read_support_filter_bzip2)                                           \
	X(read_support_filter_gzip)                                            \
	X(read_support_filter_lz4)                                             \
	X(read_support_filter_xz)                                              \
	X(read_support_filter_zstd)                                            \
	X(read_support_format_empty)                                           \
	X(read_support_format_raw)                                             \
	X(read_support_format_tar)                                             \
	X(read_support_format_zip)                                             \
	X(set_error)                                                           \
	X(write_add_filter_gzip)                                               \
	X(write_add_filter_zstd)                                               \
	X(write_close)                                                         \
	X(write_data)                                                          \
	X(write_disk_new)                                                      \
	X(write_disk_set_options)                                              \
	X(write_finish_entry)                                                  \
	X(write_free)                                                          \
	X(write_header)                                                        \
	X(write_new)                                                           \
	X(write_open)                                                          \
	X(write_open_fd)                                                       \
	X(write_set_bytes_in_last_block)                                       \
	X(write_set_format_option)                                             \
	X(write_set_format_pax)                                                \
	X(write_set_format_ustar)

/* libarchive.NAME is archive_NAME(3), once libarchive_load() has succeeded. */
extern struct libarchive {
#define X(name) typeof(archive_##name) *name;
	LIBARCHIVE_FUNCTIONS(X)
#undef X
	typeof(archive_errno) *error_number; /* errno is a macro */
} libarchive;

/* See library_load(). */
int libarchive_load(struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
