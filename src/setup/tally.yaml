# Configuration of tallyd; tally.yaml(5) describes every setting.
#
# `sudo tally reload` applies changes, and lists those that need
# `sudo systemctl restart tallyd`. `sudo tally config` shows the values in use.
# The files conf.d/*.yaml override this one. tallyd-setup(8), which forms a
# cluster, puts its settings there.

# Members of the group "tally" can use the socket, with this role and within
# the modes of the files. Root is always an administrator.
#socket_role: readwrite

# TCP is disabled by default. Clients need a key from `tally key create`.
listen:
  # The API for applications.
  #public: 0.0.0.0:8080
  # The same, with administration. For the web interface, enable this, restart
  # tallyd, open http://127.0.0.1:8081/ and sign in with the key that
  # `sudo tally key create browser --role admin` prints.
  #private: 127.0.0.1:8081
  # Health checks and Prometheus metrics, without a key.
  #metrics: 0.0.0.0:9464

# Without TLS, API keys cross the network in clear text. The user "tally" must
# be able to read both files.
#tls:
#  cert: /etc/tally/cert.pem
#  key: /etc/tally/key.pem

# Backups and the archive are on this machine, so they do not survive its loss.
# Mount another disk on /var/backups/tally, or use a bucket with
# `tallyd-setup init --s3`. See /usr/share/doc/tallyfs/RECOVERY.md.
backup:
  dir: /var/backups/tally/backups
  # Daily at 02:00 UTC: a full backup, then six incremental ones.
  schedule: 0 2 * * *
  full_every: 7
  keep: 14
  #s3: s3://my-bucket/tally/backups
  # Encrypts backups and the archive. Store a copy elsewhere.
  #key_file: /etc/tally/backup.key

# The archive, in the same location, allows a restore to any time within these
# limits.
archive:
  enabled: yes
  max_age: 7d
  max_bytes: 4G

log:
  level: info
  #format: json
  # The default is standard error, which is `journalctl -u tallyd`.
  #output: /var/log/tally/tallyd.log

# The size of keys and values at which writes are refused. Blobs do not count.
#max_store_bytes: 8G
