if ENABLE_SERVER
dist_pkgdata_DATA = %D%/tally.yaml
endif
if INSTALL_UNITS
dist_sbin_SCRIPTS =
if ENABLE_FS
dist_sbin_SCRIPTS += %D%/tallyfs-setup
endif
if ENABLE_SERVER
dist_sbin_SCRIPTS += %D%/tallyd-setup
endif
endif
