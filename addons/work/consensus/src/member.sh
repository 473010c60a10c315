# Starts a member of an etcd. A member that has lost its data must not start again: it would forget its votes, or found a second etcd.
if [ ! -d "$ETCD_DATA_DIR/member/wal" ]; then
    if [ "$MAY_BE_EMPTY" != true ] || [ -e "$RUN/had-data" ]; then
        echo "This member has lost its data. It joins again as a new member when the others have a quorum." >&2
        exit 1
    fi
    # Data of earlier members on this machine.
    rm -rf "${DATA:?}"/member-*
fi
(until [ -d "$ETCD_DATA_DIR/member/wal" ]; do sleep 1; done; : > "$RUN/had-data") &
exec "$0"
