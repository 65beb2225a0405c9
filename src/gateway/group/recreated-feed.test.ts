import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { openHarness, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { block, headAt, startStubReplica } from '#gateway/testing/stub-replica.ts'
import { readGroup, SWITCHED } from './store.ts'

for (const [old, branch] of [
  ['has stopped', 0],
  ['still runs', 0],
  ['has stopped', 1],
] as const)
  test(`a group ${branch === 0 ? 'moves' : 'does not move'} to a feed of ${branch === 0 ? 'its' : 'another'} chain that was recreated under its name, if an old replica ${old}`, async () => {
    const headerOn =
      (chain: number): StubHandler =>
      (_, [number]) => ({ result: block(Number(number), chain) })
    await using stage = await openHarness({
      replicas: [0, 1].map((i) => ({ feed: 'first', respond: headerOn(i * branch) })),
      isInGroup: true,
      failoverMs: 1_000,
    })
    const { replicas, clock } = stage
    const served = (): number | undefined => stage.gateway.status().head?.number
    await clock.advance(2_000)
    assert.equal(served(), 105)

    await replicas[1]?.port.close()
    if (old === 'has stopped') await replicas[0]?.port.close()
    // The new feed starts at an older block, and its positions start again.
    const at = (position: number, number: number) => ({
      ...headAt(position, block(number, branch)),
      finalized: block(80, branch),
    })
    const fresh = await startStubReplica({ address: 'r1:1', feed: 'second', at: at(1, 103) }, stage)
    fresh.respond = replicas[1]?.respond ?? assert.fail()
    await clock.advance(5_000)
    assert.equal(served(), 105)

    fresh.apply(at(2, 107))
    await clock.advance(5_000)
    assert.equal(served(), branch === 0 ? 107 : 105)
    if (branch === 0)
      assert.equal((await stage.post(rpc('eth_getBalance', ['0x1']))).headers['x-block-number'], '107')
  })

test('without failover, an order for the served generation moves a group to the feed that has taken its name', async () => {
  const respond: StubHandler = (_, [number]) => ({ result: block(Number(number)) })
  await using stage = await openHarness({
    replicas: [0, 1].map(() => ({ feed: 'first', respond })),
    isInGroup: true,
  })
  const { replicas, clock, groupStore } = stage
  await clock.advance(2_000)
  await replicas[1]?.port.close()
  const at = { ...headAt(5, block(107)), position: 1 }
  const fresh = await startStubReplica({ address: 'r1:1', feed: 'second', at }, stage)
  fresh.respond = replicas[1]?.respond ?? assert.fail()
  await clock.advance(5_000)
  assert.equal(stage.gateway.status().head?.number, 105)

  await (await readGroup(groupStore, 'main')).writeOrder({ generation: 1, lease: 'operator' })
  await clock.advance(5_000)
  assert.equal((await readGroup(groupStore, 'main')).order?.response, SWITCHED)
  assert.equal(stage.gateway.status().head?.number, 107)
})

for (const branch of [0, 1])
  test(`a node tells a group that a feed which starts after the served block is of ${branch === 0 ? 'its' : 'another'} chain`, async () => {
    const node: StubHandler = (_, [number]) => ({ result: block(Number(number), branch) })
    await using stage = await openHarness({
      replicas: [{ feed: 'first', respond: () => ({ result: null }) }],
      masters: [node],
      isInGroup: true,
      failoverMs: 1_000,
    })
    const old = stage.replicas[0] ?? assert.fail()
    await stage.clock.advance(2_000)
    await old.port.close()
    const start = block(110, branch)
    const at = { ...headAt(1, block(112, branch)), safe: start, finalized: start }
    const fresh = await startStubReplica({ address: 'r0:1', feed: 'second', at }, stage)
    fresh.respond = old.respond
    await stage.clock.advance(8_000)
    assert.equal(stage.gateway.status().head?.number, branch === 0 ? 112 : 105)
  })
