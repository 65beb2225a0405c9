/** The probes of a chain with five blocks to a timestamp, in virtual time. */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import type { Header } from '#ethereum/chain/header/header.ts'
import { blockProbe } from '#ethereum/evm/portable/probe.ts'
import type { EvmEnvironment } from '#ethereum/revm/evm-values.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { refusal, startChain, word } from './virtual-chain.ts'

const BLOCK_MS = 200
/** With a full probe for each, the reorgs among so many blocks would exhaust the budget. */
const BLOCKS = 120
const READS_NUMBER = addressOf('number')
const READS_SLOT = addressOf('slot')
const ACCOUNTS = {
  [READS_NUMBER]: { source: 'NUMBER 0 MSTORE 32 0 RETURN' },
  [READS_SLOT]: { source: 'GAS 1 SLOAD POP GAS SWAP1 SUB 0 MSTORE 32 0 RETURN' },
}
const ESTIMATE = { method: 'estimate' } as const

test('every block has its own profile, with reorgs too, and only the first of a second gets all snippets', async (t) => {
  const { serve, send, truth, head, mine, reorg, fullProbes } = await start(t)

  for (let blocks = 1; blocks <= BLOCKS; blocks++) {
    await mine()
    if (blocks % 8 === 0) await reorg()
    assert.equal(await send({ to: READS_NUMBER }), word(head().number))
    assert.equal(serve({ to: READS_SLOT }, ESTIMATE), truth({ to: READS_SLOT }, ESTIMATE))
  }
  assert.equal(fullProbes(), BLOCKS / 5 + BLOCKS / 8)
})

test('a block with a new timestamp gets no short probe first, if the master knows that timestamp', async (t) => {
  const { mine, node, fullProbes, shortProbes } = await start(t)
  for (let i = 0; i < 5; i++) await mine()
  assert.deepEqual([shortProbes(), fullProbes()], [4, 1])

  node.announcesTimestamps = false
  for (let i = 0; i < 5; i++) await mine()
  assert.deepEqual([shortProbes(), fullProbes()], [4 + 5, 1 + 1])
})

test('no estimate is served from the first block of a second at which the node charges more', async (t) => {
  const { send, mine, chain, fullProbes } = await start(t)
  chain.change = ({ method }, outcome) => (method === 'eth_call' ? outcome : refusal('insufficient funds'))
  await mine()

  assert.equal(await send({ to: READS_SLOT }, ESTIMATE), 'call_gas')
  assert.equal(fullProbes(), 0)
})

test('a block whose calls start with other gas gets all snippets, although it has the same timestamp', async (t) => {
  const { send, mine, chain, fullProbes } = await start(t)
  chain.change = ({ call }, outcome) =>
    call['gas'] && 'result' in outcome ? { result: word(1) + String(outcome.result).slice(66) } : outcome
  await mine()

  assert.equal(await send({ to: READS_SLOT, gas: '0xffff' }), 'call_gas')
  assert.equal(fullProbes(), 1)
})

/** How a node's prices may change between two blocks with one timestamp. */
const CHANGES: Record<string, (members: Awaited<ReturnType<typeof start>>) => Promise<void> | void> = {
  async 'a fork at a block number'({ node, head, mine }) {
    node.forks = [{ key: 'nextBlock', at: head().number + 6 }]
    for (let i = 0; i < 5; i++) await mine()
  },
  async 'a fork that no config shows'({ entry, mine }) {
    entry.hasAllForksInConfig = false
    for (let i = 0; i < 5; i++) await mine()
  },
  'a reconnect to another node': ({ node }) => void node.connectionId++,
}

for (const [name, announce] of Object.entries(CHANGES))
  test(`prices are right from the first block after ${name}`, async (t) => {
    const members = await start(t)
    const { send, truth, mine, head, own } = members
    const gas = Number(await send({ to: READS_SLOT }))
    await announce(members)
    const { timestamp } = head()

    own.surcharges = [0, 700, 700, 0, 0]
    await mine()
    assert.equal(head().timestamp, timestamp)
    assert.equal(await send({ to: READS_SLOT }), word(gas + 700))
    assert.equal(await send({ to: READS_SLOT }), truth({ to: READS_SLOT }))
  })

/** Starts a chain whose head is the first block of its second. */
async function start(t: TestContext) {
  const own: { surcharges?: EvmEnvironment['surcharges'] & {} } = {}
  const members = await startChain(t, ACCOUNTS, { own })
  const { chain, clock, masters, node, head, addBlock } = members
  node.blockTimeMs = BLOCK_MS

  const notice = async (ms: number): Promise<void> => {
    for (const master of masters) master.probeHead()
    await clock.advance(ms)
  }
  const mine = (): Promise<void> => {
    addBlock(head().number % 5 === 4 ? 1 : 0)
    return notice(BLOCK_MS)
  }
  // Leave the first blocks, whose BLOCKHASH is special.
  while (head().number < 5) await mine()
  chain.received.length = 0

  const countOf = (program: { readonly call: unknown }): number => {
    const json = JSON.stringify(program.call)
    return chain.received.filter(({ master, call }) => master === 0 && JSON.stringify(call) === json).length
  }
  return {
    ...members,
    own,
    mine,
    /** Replaces the head at once with another block. */
    reorg(): Promise<void> {
      const replaced = chain.headers.pop() as Header
      chain.headers.push({ ...replaced, hash: word(1_000_000 + replaced.number) } as Header)
      return notice(0)
    },
    /** Counts the probes with all snippets that the first master has sent. */
    fullProbes: (): number => countOf(blockProbe().programs[0]),
    shortProbes: (): number => countOf(blockProbe().short.programs[0]),
  }
}
