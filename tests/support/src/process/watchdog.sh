#!/bin/sh
# Leads the process group of one child of a test, and kills that child and its descendants when the
# test writes "stop" or exits. Any other line is the child's id, or empty once it has been reaped.

# The kernel sends this to an orphaned group that has a suspended member.
trap '' HUP

children() {
    if [ -e "/proc/$$/task/$$/children" ]; then
        cat /proc/"$1"/task/*/children
    else
        pgrep -P "$1"
    fi
}

kill_tree() {
    # If the test is still exiting, the SIGHUP above can kill the process once it is suspended.
    known_children=$(children "$1")

    # Suspended, so that it starts nothing new, and its children keep their parent.
    kill -s STOP "$1"
    for child in $known_children $(children "$1"); do
        kill_tree "$child"
    done
    # It may lead a group of its own.
    kill -s KILL -- "-$1" "$1"
}

roots=unknown
while read -r line && [ "$line" != stop ]; do
    roots=$line
done

# The test can be killed after starting the child, but before writing its id.
[ "$roots" != unknown ] || roots=$(pgrep -g $$)

for root in $roots; do
    [ "$root" = $$ ] || kill_tree "$root"
done
kill -s KILL 0
