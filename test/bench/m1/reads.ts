/** Times reads of storage slots at older blocks. */
import type { BenchReplica } from './replica.ts'
import { addressOf, createRandom, slotKey, type World, zipf } from './world.ts'

const READS = 20_000
const READS_PER_SNAPSHOT = 100

/** Returns a function that measures the CPU time of one read in microseconds, `depthOf` blocks below the head. */
export function slotReads(replica: BenchReplica, world: World) {
  return (depthOf: (random: () => number) => number): number => {
    const random = createRandom(7)
    const out = new Uint8Array(32)
    const keys = Array.from({ length: READS }, () => {
      const contract = zipf(random, world.contracts)
      const slot = Math.floor(random() * (world.slotsOf[contract] as number))
      return { address: addressOf(contract), key: slotKey(contract, slot), depth: depthOf(random) }
    })
    let found = 0
    const before = process.threadCpuUsage()
    for (let from = 0; from < READS; from += READS_PER_SNAPSHOT) {
      const snapshot = replica.snapshot()
      const head = snapshot.heads.head.number
      for (const { address, key, depth } of keys.slice(from, from + READS_PER_SNAPSHOT))
        found += snapshot.stateAt(head - depth).slot(address, key, out)
      snapshot.release()
    }
    const { user, system } = process.threadCpuUsage(before)
    if (found === 0) throw new Error('none of the generated slots was found in the store')
    return Math.round((100 * (user + system)) / READS) / 100
  }
}
