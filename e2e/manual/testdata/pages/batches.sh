# shellcheck shell=bash
on_client batches --lock-prefix import/
text batches '#!/bin/sh' >worker
example batches 'sh worker monday north'
await 'coordctl locks --kind latch | has "2 of 3"'
example batches 'coordctl locks'

# Nobody has begun the second step, and a worker that is started again does not stand in for the third.
(! timeout 2 sh worker monday north)
(! compgen -G "results/monday/*transform*")

example batches 'sh worker monday west'
wait
example batches 'for step in'
test -z "$(coordctl locks --kind latch)"
