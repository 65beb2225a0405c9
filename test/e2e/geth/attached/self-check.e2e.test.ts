/** The self-check beside a real geth: it raises no false alarm, and finds what a future release might change. */
import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { EXAMPLES } from '#gateway/self-check/examples.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { Lie } from '#test/e2e/geth/dishonest/proxy.ts'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { reportAt, startBehindProxy, startRig } from './behind-proxy.ts'

delete process.env['DROVER_SKIP_SELF_CHECK']

const ROUND_MS = 900_000
const OPTIONS = { ...needs('geth'), timeout: scaled(2 * ROUND_MS) }
/** geth lacks these, or has no result for them on this chain. */
const WITHOUT_RESULT = /UncleBy|BadBlock|eth_callMany|AccountInfo/
const FIELD = /"\w+":"0x[\da-f]+(?=")/g

test('the self-check beside geth', { ...OPTIONS, concurrency: 2 }, async (t) => {
  await Promise.all([
    t.test('raises no alarm through reorgs, at no more than one call a second', OPTIONS, followReorgs),
    t.test("names ten drawn changes, and then serves the node's answers", OPTIONS, findChanges),
  ])
})

async function followReorgs(t: TestContext): Promise<void> {
  const rig = await startRig(t)
  const cluster = await startCluster({
    client: `ipc:${rig.socket}`,
    genesisFile: rig.genesisFile,
    replicaOptions: ['--rpc-threads', '1', '--state=on-demand'],
  })
  t.after(() => cluster.stop())
  const report = reportAt(cluster.gateway.url)
  const startMs = performance.now()
  let blocks = 0
  for (; blocks < sized(100, 1_000) || (await report()).checked < 80; blocks++) {
    await rig.network.block()
    if (blocks % 5 === 4) await rig.network.reorg(1 + (blocks % 3))
    await rig.waitForSync()
    await new Promise((resolve) => setTimeout(resolve, 400))
  }
  assert.doesNotMatch(cluster.gateway.process.log, /differ/)
  // Without callers, all that the master forwards is for the self-check, including the state that replicas fetch.
  const metrics = await (await fetch(`${cluster.operators[0]}/metrics`)).text()
  const calls = Number(/^drover_master_forwarded_calls_total (\d+)/m.exec(metrics)?.[1])
  const seconds = Math.round((performance.now() - startMs) / 1_000)
  t.diagnostic(`${blocks} blocks, ${(await report()).checked} answers, ${calls} calls in ${seconds} s`)
  assert.ok(calls <= seconds, `${calls} calls in ${seconds} s`)
}

async function findChanges(t: TestContext): Promise<void> {
  const seed = process.env['SEED'] ?? 'release'
  const prng = createPrng(seed)
  const methods = [...new Set(EXAMPLES.map(({ method }) => method))].filter(
    (one) => !WITHOUT_RESULT.test(one),
  )
  /** The field that is changed in each drawn method, once it has had a result. */
  const fields = new Map<string, string | undefined>()
  while (fields.size < 10) fields.set(prng.pick(methods), undefined)
  let isChanged = false
  const lie: Lie = (json, { method }) => {
    if (!isChanged || !fields.has(method) || /^(null|\[\]|\{\})$/.test(json)) return json
    // A master could not tell which chain the node is on without the hashes and numbers of its blocks.
    const names = json
      .match(FIELD)
      ?.map((one) => one.split('"')[1])
      .filter((name) => !/^(hash|number|0x)/.test(name ?? ''))
    // The struct logs of a transaction without output have nothing to change, so a later trace decides.
    if (fields.get(method) === undefined && !names?.length && json.includes('{')) return json
    const field = fields.get(method) ?? (names?.length ? prng.pick(names) : 'result')
    fields.set(method, field)
    return json.replace(
      new RegExp(`(?<=${field === 'result' ? '^\\[?' : `"${field}":`}"\\w+)\\w(?=")|(?<=^"0x)(?=")`, 'g'),
      (digit) => (digit === '1' ? '2' : '1'),
    )
  }
  const { run, proxy, url, admin, configure } = await startBehindProxy(t, lie)
  const report = reportAt(admin)
  const rawHead = await result(url, 'debug_getRawBlock', ['latest'])
  isChanged = true
  const preferNode: string[] = []
  const left = new Set(fields.keys())
  while (left.size > 0) {
    const { name, field, request, remedy } = await waitFor(
      `${[...left]} (seed ${seed})`,
      ROUND_MS,
      async () => (await report()).differences.find(({ name }) => left.has(name.replace(/:.*/, ''))),
    )
    const method = name.replace(/:.*/, '')
    t.diagnostic(`${name}: ${field}`)
    assert.match(field, new RegExp(`\\b${fields.get(method)}(\\[\\d+\\])?$`))
    assert.match(remedy, /only the nodes now serve \w+/)
    const { output } = await DroverProcess.run('status', '--gateway', admin)
    assert.ok(output.includes(field) && output.includes('Answers checked against the node'), output)
    // A request that contains a whole block is cut short.
    const params =
      method === 'debug_traceBlock' ? [rawHead, { tracer: 'callTracer' }] : JSON.parse(request).params
    const ask = async (at: string) => (await rpcCall(at, method, params)).result
    const isEqual = async () => isDeepStrictEqual(await ask(url), await ask(proxy.url)) || undefined
    await waitFor("the node's answer", ROUND_MS, isEqual)
    preferNode.push(method)
    left.delete(method)
    configure({ preferNode })
    await waitFor(
      'both workers to reload',
      ROUND_MS,
      () => run.log.split(/reloaded changed file.*"a-gateway/).length > 2 * preferNode.length || undefined,
    )
    assert.deepEqual(await ask(url), await ask(proxy.url))
  }
  await waitFor(
    'the condition to end',
    ROUND_MS,
    async () => (await report()).differences.length === 0 || undefined,
  )
  process.kill(run.pid ?? assert.fail(), 'SIGHUP')
  await run.waitForLog(/reloaded the cluster file.*"restarted":\[\]/)
}
