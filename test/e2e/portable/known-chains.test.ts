/** What the table of known chains changes about portable calls, in virtual time. */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import type { Hex } from '#base/lib/bytes.ts'
import type { PortableMode } from '#master/listing/policy.ts'
import { addressOf } from '#test/bench/workload/world.ts'
import { startChain, word } from './virtual-chain.ts'

const TOKEN = addressOf('token')
const REFUSED = addressOf('refused')
const CALL = { to: TOKEN }

/** Starts a listed chain, and lets `change` alter it before the next block. */
async function start(
  t: TestContext,
  mode: PortableMode,
  change: (bed: Awaited<ReturnType<typeof startChain>>) => void = () => {},
) {
  const bed = await startChain(t, { [TOKEN]: { source: '1 SLOAD 0 MSTORE 32 0 RETURN' } })
  bed.node.mode = mode
  change(bed)
  await bed.mine()
  return bed
}

test('auto serves a listed chain until the first block of a fork that its entry lacks', async (t) => {
  const bed = await start(t, 'auto', ({ node, head }) => {
    node.forks = [{ key: 'nextTime', at: head().timestamp + 4 }]
  })
  assert.equal(await bed.send(CALL), word(7))

  // The masters have not seen the fork's block yet, so a replica could only borrow a profile for it.
  bed.node.isBusy = true
  bed.addBlock()
  assert.equal(await bed.send(CALL), 'call_no_profile')

  bed.node.isBusy = false
  await bed.mine()
  assert.equal(await bed.send(CALL), 'call_unlisted')
  assert.equal(await bed.sendToOther(CALL, { method: 'estimate' }), 'call_unlisted')
  assert.match(bed.masters[0].summary().problem ?? '', /does not know the fork nextTime/)
})

test('on, set beforehand, goes on serving at a fork that the entry lacks', async (t) => {
  const bed = await start(t, 'on', ({ node, head }) => {
    node.forks = [{ key: 'nextTime', at: head().timestamp + 4 }]
  })
  await bed.mine()
  assert.equal(await bed.send(CALL), word(7))
})

test('on a chain that is not listed, the setting takes effect without a new block', async (t) => {
  const bed = await start(t, 'auto', ({ entry }) => (entry.chainId = '2'))
  assert.equal(await bed.send(CALL), 'call_unlisted')

  for (const [mode, served] of [
    ['on', word(7)],
    ['auto', 'call_unlisted'],
  ] as const) {
    bed.node.mode = mode
    await bed.clock.advance(2_000)
    assert.equal(await bed.send(CALL), served)
  }
})

test('on a chain that is not listed, a small trace of a call still reaches the node', async (t) => {
  const bed = await start(t, 'auto', ({ entry }) => (entry.chainId = '2'))
  assert.equal(await bed.send(CALL, { method: 'trace' }), 'call_trace')
})

for (const mode of ['auto', 'on'] as const) {
  test(`with ${mode}, the first call from or to a refused account goes to the node`, async (t) => {
    const bed = await start(t, mode, ({ entry }) => (entry.refusedAccounts = [REFUSED]))
    const inUpperCase = `0x${REFUSED.slice(2).toUpperCase()}` as Hex

    for (const method of ['call', 'estimate'] as const)
      for (const call of [{ ...CALL, from: REFUSED }, { to: REFUSED }, { to: inUpperCase }])
        assert.equal(await bed.send(call, { method }), 'call_request')
    assert.equal(await bed.send(CALL), word(7))
  })

  test(`with ${mode}, a block borrows a profile only if the chain's forks show in its config`, async (t) => {
    for (const [hasAllForksInConfig, served] of [
      [true, word(7)],
      [false, 'call_no_profile'],
    ] as const) {
      const bed = await start(t, mode, ({ entry }) => (entry.hasAllForksInConfig = hasAllForksInConfig))
      assert.equal(await bed.send(CALL), word(7))

      bed.node.isBusy = true
      bed.addBlock()
      assert.equal(await bed.send(CALL), served)
    }
  })
}
