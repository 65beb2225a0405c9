/**
 * Disrupts the chain and the cluster while requests are compared. Events come one at a time, at intervals
 * counted in blocks.
 */
import { createPrng } from '#base/lib/prng.ts'
import type { AttachedRig } from '#test/e2e/geth/attached/rig.ts'

export interface DisruptionOptions {
  readonly seed: string
  /** The number of blocks between reorgs; 0 disables them. */
  readonly reorgEvery: number
  /** The number of blocks between kills or restarts of a process; 0 disables them. */
  readonly killEvery: number
  /** Whom to kill. By default it is the node, or any member of a dev cluster. */
  readonly victims?: readonly string[] | undefined
}

const REORG_DEPTH_MAX = 8
const POLL_INTERVAL_MS = 100
const ROLES = ['m1', 'r1', 'r2'] as const

/**
 * Starts the disruptions.
 *
 * @param kill kills a member of the cluster and waits until it has restarted. Undefined if there is no
 *   cluster.
 * @returns a function that stops the disruptions, and rethrows any error that one of them threw
 */
export function startDisruptions(
  { network, client }: AttachedRig,
  { seed, reorgEvery, killEvery, victims }: DisruptionOptions,
  kill: ((id: string) => Promise<void>) | undefined,
  log: (line: string) => void,
): () => Promise<void> {
  const prng = createPrng(`${seed}/trouble`)
  const due = { reorg: network.chain.length + reorgEvery, kill: network.chain.length + killEvery }
  const events: Record<keyof typeof due, () => Promise<void>> = {
    async reorg() {
      const depth = prng.between(1, REORG_DEPTH_MAX)
      log(`block ${network.chain.length}: reorg of depth ${depth}`)
      await network.reorg(depth)
      due.reorg = network.chain.length + reorgEvery
    },
    async kill() {
      const victim = prng.pick(victims ?? (kill === undefined ? ['the node'] : ['the node', ...ROLES]))
      log(`block ${network.chain.length}: ${victim} is ${victim === 'the node' ? 'restarted' : 'killed'}`)
      await (victim === 'the node' ? client.restart() : kill?.(victim))
      due.kill = network.chain.length + killEvery
    },
  }
  let going: Promise<void> | undefined
  let failure: unknown
  const timer = setInterval(() => {
    const length = network.chain.length
    const isReorg = reorgEvery > 0 && length >= due.reorg
    if (going !== undefined || (!isReorg && (killEvery === 0 || length < due.kill))) return
    going = events[isReorg ? 'reorg' : 'kill']()
      .catch((error: unknown) => (failure = error))
      .then(() => (going = undefined))
  }, POLL_INTERVAL_MS)
  return async () => {
    clearInterval(timer)
    await going
    if (failure !== undefined) throw failure
  }
}
