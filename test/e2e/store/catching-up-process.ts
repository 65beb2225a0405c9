/**
 * Child process that catches up for a given number of transactions, reports that, and waits to be killed.
 *
 * Usage: `node catching-up-process.ts PATH TRANSACTIONS`
 */
import { writeSync } from 'node:fs'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { farFeed, syncToEnd } from './far-behind.ts'

const kv = openLmdb({ path: process.argv[2] ?? '', mode: 'writer', durable: false })
let left = Number(process.argv[3])
const counted: KeyValue = {
  ...kv,
  write(change) {
    const done = kv.write(change)
    if (--left > 0) return done
    writeSync(1, '.')
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
    throw new Error('the process was not killed')
  },
}
await syncToEnd(await farFeed(), counted, 8)
