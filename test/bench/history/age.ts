/**
 * Reads of drawn accounts and slots at the oldest block, from the store itself: with a day of mainnet's blocks, and with
 * ten. The blocks are small, so most keys never change, and a read searches every segment.
 */
import { openScope } from '#base/lib/scope.ts'
import { withView } from '#store/store.ts'
import { median } from '#test/bench/load.ts'
import { createBlocks } from '#test/bench/m1/blocks.ts'
import { genesis, preloadedStores, removeStores } from '#test/bench/m1/preload.ts'
import { recordsOf } from '#test/bench/m1/replica.ts'
import { addressOf, createRandom, createWorld, slotKey, zipf } from '#test/bench/m1/world.ts'
import { ratioOf, takeTurns } from '#test/bench/workload/rounds.ts'
import { cpuMsOf, openSealing, type Part } from './sealing.ts'

const USUAL_BLOCKS = 7_200
const SLOTS = 500_000
const READS = 20_000
/** The blocks that are applied in one commit, and that stay in the store. */
const STEP_BLOCKS = 128

export const measureAge: Part = async ({ quick, rounds, log }) => {
  await using scope = openScope('age')
  const { folder, paths } = await preloadedStores(SLOTS, ['usual', 'long'], log)
  scope.defer(() => removeStores(folder))
  const profile = { transactions: 0, logs: 0, accounts: quick ? 2 : 20, slots: quick ? 3 : 30 }

  const fill = async (path: string, blocks: number) => {
    log(`sealing ${blocks} blocks`)
    const { store, replica, compress, sealTo } = await openSealing(path, { kind: 'blocks', blocks }, scope)
    const next = createBlocks(createWorld(SLOTS), genesis.header, { profile })

    for (let head = 0; head < blocks; head += STEP_BLOCKS) {
      const frames = Array.from({ length: STEP_BLOCKS }, next)
      replica.apply(frames.flatMap((frame) => recordsOf(frame, frame, compress)))
      replica.compact()
    }
    const chain = await sealTo(replica.head() - 1)
    store.commit((writer) => {
      writer.setSealed({ chain, from: 0 })
      writer.pruneSealedRows(replica.head() - STEP_BLOCKS, Number.POSITIVE_INFINITY)
    })
    return { store, blocks, segments: chain.length }
  }
  const subjects = [
    await fill(paths[0] as string, USUAL_BLOCKS),
    await fill(paths[1] as string, 10 * USUAL_BLOCKS),
  ]

  const world = createWorld(SLOTS)
  const random = createRandom(2)
  const out = new Uint8Array(72)
  const times: number[][] = []
  for (let round = 0; round <= rounds; round++) {
    const keys = Array.from({ length: READS / 2 }, () => {
      const contract = zipf(random, world.contracts)
      const slot = slotKey(contract, Math.floor(random() * (world.slotsOf[contract] as number)))
      return {
        account: addressOf(Math.floor(random() * world.accounts)),
        contract: addressOf(contract),
        slot,
      }
    })
    const read = ({ store }: (typeof subjects)[number]): void =>
      withView(store, (view) => {
        const state = view.stateAt(view.historyFrom)
        for (const { account, contract, slot } of keys) {
          state.account(account, out)
          state.slot(contract, slot, out)
        }
      })

    // The first round warms up.
    const ms = await takeTurns(round, subjects, (subject) => cpuMsOf(() => read(subject)))
    if (round > 0) times.push(ms)
  }

  const usOf = (i: number): number[] => times.map((ms) => (1_000 * (ms[i] as number)) / READS)
  const rows = subjects.map(({ blocks, segments }, i) => ({
    what: 'a read at the oldest block',
    server: `${blocks} blocks`,
    us: median(usOf(i)),
    segments,
    ...ratioOf(usOf(i), usOf(0)),
  }))
  return { rows, headline: { age: ratioOf(usOf(1), usOf(0)).ratio } }
}
