"""Runs real agents under writes and faults for a long time, and checks them.

A soak is a series of episodes:

    writes -> faults begin -> writes -> faults end -> writes -> quiet time -> checks

It fails if a view then differs from the acknowledged writes, if an undisturbed node has marked
another one dead, or if memory or descriptors keep growing.
"""
