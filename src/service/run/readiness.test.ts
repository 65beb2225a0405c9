import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test, { type TestContext } from 'node:test'
import { createObserver, replacementOf, type Watched } from './readiness.ts'
import type { Observation, Readiness } from './rollout.ts'

/** Starts a replica's readiness endpoint. `at` gives it a readiness, and observes it after a pause. */
async function startReplica(t: TestContext) {
  let readiness: Readiness = 'starting'
  const server = createServer(({ url }, response) => {
    const passes = readiness === 'ready' || (readiness === 'incomplete' && url === '/ready')
    response.writeHead(passes ? 200 : 503, { connection: 'close' }).end()
  }).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')

  const started = {
    kind: 'ready',
    http: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
  } as const
  const state = () => (readiness === 'failing' || readiness === 'starting' ? { kind: readiness } : started)
  const replica: Watched = { role: 'replica', child: { state } }

  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  const observe = createObserver()
  const at = async (next: Readiness, pauseMs = 0): Promise<Observation> => {
    readiness = next
    await observe([replica])
    nowMs += pauseMs
    return (await observe([replica])).get(replica) ?? assert.fail()
  }

  /** Turns the replica into the successor of one with this readiness. */
  const replace = async (old: Readiness): Promise<void> => {
    replica.replaces = replacementOf(replica, await at(old))
  }
  return { at, replace }
}

test('createObserver tells a replica that serves without the full state from one that does not serve', async (t) => {
  const { at } = await startReplica(t)
  for (const readiness of ['failing', 'starting', 'unready', 'incomplete', 'ready'] as const)
    assert.equal((await at(readiness)).readiness, readiness)
})

for (const [old, worse] of [
  ['ready', 'incomplete'],
  ['incomplete', 'unready'],
] as const)
  test(`a replacement is awaited until it has been ${old} for a moment, also after a second reload`, async (t) => {
    const { at, replace } = await startReplica(t)
    await replace(old)
    await replace('failing')

    assert.equal((await at(worse, 60_000)).awaitedMs, 60_000)
    assert.equal((await at(old, 1_000)).awaitedMs, 61_000)
    assert.equal((await at(old, 1_000)).awaitedMs, undefined)
  })

for (const old of ['failing', 'starting', 'unready', 'incomplete', 'ready'] as const)
  test(`a crash is a regression only if the predecessor had started: ${old}`, async (t) => {
    const { at, replace } = await startReplica(t)
    await replace(old)
    await at('ready', 5_000)

    assert.equal((await at('failing')).hasRegressed, old !== 'failing' && old !== 'starting')
  })
