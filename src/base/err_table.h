/* SPDX-License-Identifier: Apache-2.0
 *
 * The error table: X(name, code, errno, HTTP status, text). The mount, the HTTP
 * API and doc/API.md all derive from it. Codes are stored on disk and sent to
 * peers, so append new ones and never renumber.
 */
X(TALLY_EINVAL, -5001, EINVAL, 400, "malformed request")
X(TALLY_ENAMETOOLONG, -5002, ENAMETOOLONG, 400, "path too long")
X(TALLY_EAUTH, -5003, EACCES, 401, "no valid credentials")
X(TALLY_EPERM, -5004, EPERM, 403, "permission denied")
X(TALLY_ENOTFOUND, -5005, ENOENT, 404, "no such entry")
X(TALLY_EMETHOD, -5006, EPERM, 405, "method not allowed")
X(TALLY_EEXIST, -5007, EEXIST, 409, "entry exists")
X(TALLY_ECOMPARE, -5008, ECANCELED, 409, "compare failed")
X(TALLY_ENOKEY, -5009, ENOENT, 412, "compare on a missing key")
X(TALLY_ENOTDIR, -5010, ENOTDIR, 409, "not a directory")
X(TALLY_EISDIR, -5011, EISDIR, 409, "is a directory")
X(TALLY_ENOTEMPTY, -5012, ENOTEMPTY, 409, "directory not empty")
X(TALLY_ENOTINT, -5013, EINVAL, 400, "stored value is not an integer")
X(TALLY_ETOOBIG, -5014, EFBIG, 413, "value too large")
X(TALLY_EMSGSIZE, -5015, EMSGSIZE, 413, "command line too long")
X(TALLY_EQUOTA, -5016, EDQUOT, 400, "quota exceeded")
X(TALLY_EFULL, -5017, ENOSPC, 507, "store full, deletes still work")
X(TALLY_ERATE, -5018, EBUSY, 429, "rate limited")
X(TALLY_ENOQUORUM, -5019, EROFS, 503,
    "no leader or quorum, request not applied")
X(TALLY_EAGAIN, -5020, EAGAIN, 503, "temporarily unavailable, try again")
X(TALLY_EUNKNOWN, -5021, ETIMEDOUT, 504, "outcome unknown")
X(TALLY_EINTERNAL, -5022, EIO, 500, "internal error")
X(TALLY_ETIMEDOUT, -5023, ETIMEDOUT, 408, "request not received in time")
X(TALLY_EHEADERS, -5024, EINVAL, 431, "request header too large")
X(TALLY_ERANGE, -5025, EINVAL, 416, "range not satisfiable")
X(TALLY_ENODATA, -5026, ENODATA, 404, "no such attribute")
X(TALLY_ENOTSUP, -5027, EOPNOTSUPP, 400, "not supported")
X(TALLY_EBUSY, -5028, EBUSY, 503, "server busy, request not applied")
X(TALLY_ENOMEM, -5029, ENOMEM, 503, "out of memory, request not applied")
X(TALLY_EIO, -5030, EIO, 500, "input/output error")
X(TALLY_ECORRUPT, -5031, EIO, 500, "corrupt data")
X(TALLY_EVERSION, -5032, EIO, 500, "unsupported format version")
X(TALLY_ESTALE, -5033, ESTALE, 404, "entry was replaced")
X(TALLY_ECONN, -5034, EAGAIN, 503, "cannot reach the daemon")
X(TALLY_EINTR, -5035, EINTR, 500, "interrupted")
X(TALLY_EXDEV, -5036, EXDEV, 409, "too large for one atomic operation")
X(TALLY_EPRECOND, -5037, ECANCELED, 412, "precondition failed")
X(TALLY_ENOTREG, -5038, EINVAL, 409, "not a value")
X(TALLY_EMEMBER, -5039, EPERM, 409, "membership change refused")
X(TALLY_ELOCKED, -5040, EAGAIN, 409, "locked by another owner")
X(TALLY_ENOLOCK, -5041, ENOLCK, 409, "too many locks or sessions")
X(TALLY_ESESSION, -5042, ENOLCK, 410,
    "session ended and its locks were released")
X(TALLY_EDEADLOCK, -5043, EDEADLK, 409, "deadlock detected")
X(TALLY_EACCES, -5044, EACCES, 403, "permission denied by the file mode")
X(TALLY_EREADONLY, -5045, EROFS, 403,
    "read-only: a past state, or after a rollback")
X(TALLY_ECLOCK, -5046, EAGAIN, 503,
    "the members' clocks differ by more than this TTL; synchronize them")
X(TALLY_EMLINK, -5047, EMLINK, 409, "too many hard links")
X(TALLY_ENOTENANT, -5048, ENXIO, 400,
    "no such tenant; see `tally tenant create`")
