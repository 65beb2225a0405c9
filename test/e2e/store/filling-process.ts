/**
 * Child process that runs a transaction too large for a small disk, and reports the result. It is a separate
 * process because a bug here would crash it.
 *
 * Arguments: the store's directory, and `durable` or `mapped`.
 */
import { openLmdb } from '#store/lmdb/key-value.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'

const ROWS = 30_000
const VALUE_BYTES = 1_800

const kv = openLmdb({ path: process.argv[2] ?? '', mode: 'writer', durable: process.argv[3] === 'durable' })
const key = (i: number): Uint8Array => Uint8Array.of(i * 7, i >>> 8, i)
const value = (i: number): Uint8Array => new Uint8Array(VALUE_BYTES).fill(i)
kv.write((tx) => tx.put('meta', utf8('before'), value(1)))
let outcome = 'committed'
try {
  kv.write((tx) => {
    for (let i = 0; i < ROWS; i++) tx.put('storage', key(i), value(i))
  })
} catch (error) {
  outcome = faultCode(error) ?? String(error)
}
kv.write((tx) => tx.put('meta', utf8('after'), value(2)))
const tx = kv.read()
const rows = {
  before: tx.get('meta', utf8('before'))?.[0],
  after: tx.get('meta', utf8('after'))?.[0],
  storage: tx.seek('storage', Uint8Array.of(0)) !== undefined,
}
tx.release()
await kv.close()
console.log(JSON.stringify({ outcome, ...rows }))
