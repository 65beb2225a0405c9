import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import { createWorld } from '#sim/world/world.ts'
import { createNetwork, type ConnectionEnd, type Network } from './network.ts'
import { createTransport } from './transport.ts'

/** Starts two processes with a connection between them. */
async function connectedPair(seed: number) {
  const world = createWorld(seed, 'short')
  const network = createNetwork(world)
  const processes = ['a', 'b'].map((name) => new SimProcess(name, world, () => new Promise(() => {})))
  for (const process of processes) process.start()
  const [a, b] = processes.map((process) => process.incarnation() as Incarnation) as [
    Incarnation,
    Incarnation,
  ]
  let far: ConnectionEnd<number> | undefined
  network.listen<number>(b, 'b:1', (end) => (far = end))
  const connecting = network.connect<number>(a, 'b:1', 1_000)
  const run = (ms: number): void => {
    const untilMs = world.scheduler.nowMs() + ms
    while (world.scheduler.turn(untilMs)) continue
  }
  run(100)
  const near = await connecting
  return { network, near, far: far as ConnectionEnd<number>, run, processes }
}

test('the network delivers each message once and in order across partitions', async () => {
  const steps = fc.array(fc.constantFrom('send', 'send', 'cut', 'heal', 'wait'), { maxLength: 40 })
  await fc.assert(
    fc.property(fc.nat(), steps, async (seed, plan) => {
      const { network, near, far, run } = await connectedPair(seed)
      const arrived: number[] = []
      far.onMessage((message) => arrived.push(message))
      let sent = 0
      for (const step of plan) {
        if (step === 'send') near.send(sent++, 1)
        else if (step === 'cut') network.cut('a', 'b')
        else if (step === 'heal') network.heal('a', 'b')
        else run(0.4)
      }
      network.healAll()
      run(100)
      assert.deepEqual(
        arrived,
        Array.from({ length: sent }, (_, i) => i),
      )
      assert.equal(near.queuedBytes(), 0)
    }),
    { numRuns: 100 },
  )
})

test('a closed, reset or killed connection fires onLost once at each surviving end, and does not leak', async () => {
  for (const end of ['near closes', 'far closes', 'reset', 'near is killed', 'far is killed'] as const) {
    const { network, near, far, run, processes } = await connectedPair(7)
    const lost: string[] = []
    near.onLost(() => lost.push('near'))
    far.onLost(() => lost.push('far'))
    if (end === 'near closes') near.close()
    else if (end === 'far closes') far.close()
    else if (end === 'reset') network.resetOne(0)
    else processes[end === 'near is killed' ? 0 : 1]?.kill('is killed')
    run(100)
    const expected = end.endsWith('killed') ? [end === 'near is killed' ? 'far' : 'near'] : ['far', 'near']
    assert.deepEqual(lost.toSorted(), expected, end)
    assert.equal(network.connectionsOf('a').length, 0, end)
  }
})

test('a connection that one end has closed counts only for its paused peer', async () => {
  const { network, near, run, processes } = await connectedPair(7)
  assert.deepEqual([network.heldBy('a'), network.heldBy('b')], [1, 1])

  processes[1]?.pause()
  near.close()
  run(100)

  assert.deepEqual([network.heldBy('a'), network.heldBy('b')], [0, 1])
})

test('onLost fires asynchronously if the connection is already closed', async () => {
  const lost: ConnectionEnd<unknown> = {
    peer: 'a',
    send: () => {},
    queuedBytes: () => 0,
    drained: async () => {},
    onMessage: () => {},
    close: () => {},
    onLost: (handler) => handler('closed'),
  }
  const network = {
    listen: (_incarnation: Incarnation, _address: string, accept: (end: ConnectionEnd<unknown>) => void) => {
      accept(lost)
      return { close: () => {} }
    },
  } as unknown as Network
  const causes: unknown[] = []
  await createTransport({} as Incarnation, network).listen('b:1', (connection) => {
    connection.onLost((cause) => causes.push(cause))
    assert.deepEqual(causes, [])
  })
  await Promise.resolve()
  assert.deepEqual(causes, ['closed'])
})
