# The soak test itself runs only in `contrib/check soak`.
dist_check_SCRIPTS += %D%/test_forty_days.py %D%/test_growth.py
EXTRA_DIST += %D%/growth.py %D%/load.py %D%/soak.py
