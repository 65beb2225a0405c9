#!/usr/bin/env bash
# lmdb 3.5.6 (npm): a process that opens a database, even read-only, can move the transaction ID of its writer backwards.
#
# `mdb_env_open2` reads the ID from the data file, and later stores it in the lock file without the writer's lock. If the writer commits in
# between, its next transaction gets an ID that it has used already. This matters to anyone who opens a live database from a second process,
# as a backup does: that transaction can replace a committed one. The writer below stops before it reads or writes under such an ID.
#
# Output seen: "a committed transaction ID was used again" (it is a race, which the script tries for a minute)
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --prefix . lmdb@3.5.6
cat > reader.mjs <<'JS'
import { setTimeout as sleep } from 'node:timers/promises'
import { open } from 'lmdb'

for (; process.connected; await sleep(1)) await open({ path: 'db', readOnly: true }).close()
JS
cat > writer.mjs <<'JS'
import { fork } from 'node:child_process'
import { ABORT, open } from 'lmdb'

const db = open({ path: 'db', noSync: true, overlappingSync: false })
db.putSync('id', 0)
const reader = fork('reader.mjs')
let committed = 0
let isReused = false
while (!isReused && performance.now() < 60_000)
  db.transactionSync(() => {
    const id = db.getWriteTxnId()
    isReused = id <= committed
    if (isReused) return ABORT
    db.putSync('id', id)
    committed = id
  })
reader.disconnect()
console.log(isReused ? 'a committed transaction ID was used again' : 'every transaction ID was new')
JS
seen=$(node writer.mjs)
echo "$seen"
test "$seen" = "a committed transaction ID was used again"
