import assert from 'node:assert/strict'
import test, { type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { silent } from '#base/io/logger.ts'
import { parseClusterFile } from '#service/cluster-file/cluster-file.ts'
import { waitFor } from '#test/support/wait.ts'
import { combineRoles } from './combine.ts'
import { Processes } from './processes.ts'

const FILE = `cluster: eu
chain: mainnet
secretFile: secret
machines:
  a: { address: 10.0.0.1, roles: [master, replica, gateway] }
master: { client: geth.ipc }
feed: { embedded: a }
`

test('Processes stops every process that it has started, even after a change has failed', async (t) => {
  const file = parseClusterFile(FILE, { path: '/etc/drover/drover.yaml', environment: {} })
  const [first, second, third] = file.machines[0]?.processes ?? []
  assert.ok(first && second && third)
  const processes = new Processes({ log: silent, args: ['--help'], hooks: () => ({ onLine() {} }) })
  t.after(() => Promise.all(processes.running.map(({ child }) => child.stop())))

  // No process can be spawned with a null byte in an argument.
  await processes.change([first], file)
  await assert.rejects(processes.change([first, second, { ...third, args: ['\0'] }], file))
  const started = processes.running
  await processes.close('SIGKILL')

  assert.deepEqual(
    started.map(({ process, child }) => [process.role, child.isRunning()]),
    [first, second].map(({ role }) => [role, false]),
  )
})

/**
 * Takes the place of a replica's program. It exits with `--crash`, and otherwise serves its readiness, but lacks
 * the full state.
 */
const COPYING_REPLICA = `
  if (process.argv.includes('--crash')) process.exit(2)
  const server = process.getBuiltinModule('http').createServer(({ url }, response) =>
    response.writeHead(url === '/ready' ? 200 : 503).end())
  server.listen(0, '127.0.0.1', () => process.send({ kind: 'ready', http: 'http://127.0.0.1:' + server.address().port }))
  process.on('disconnect', () => process.exit())
  await new Promise(() => {})`

/** Starts three such replicas. `reload` gives them other arguments, and `untilPaused` awaits the reload's warning. */
async function startReplicas(t: TestContext) {
  const { NODE_OPTIONS = '' } = process.env
  process.env['NODE_OPTIONS'] = `--import=data:text/javascript;base64,${btoa(COPYING_REPLICA)}`
  t.after(() => (process.env['NODE_OPTIONS'] = NODE_OPTIONS))

  let paused = Promise.withResolvers<void>()
  const warn = (message: string): void => {
    if (message.startsWith('the reload waits')) paused.resolve()
  }
  const processes = new Processes({ log: { ...silent, warn }, args: [], hooks: () => ({ onLine() {} }) })
  t.after(() => processes.close('SIGKILL'))

  const file = parseClusterFile(FILE, { path: '/etc/drover/drover.yaml', environment: {} })
  const reload = (...args: string[]) => {
    const own = file.machines[0]?.processes.find(({ role }) => role === 'replica') ?? assert.fail()
    const replica = { ...own, args, options: {} }
    paused = Promise.withResolvers<void>()
    return processes.change(
      ['a', 'b', 'c'].map((machine) => ({ ...replica, machine })),
      file,
    )
  }

  await reload()
  await Promise.all(processes.running.map(({ child }) => child.ready))
  const serving = () =>
    processes.running.filter(({ child }) => child.isRunning() && child.state().kind === 'ready')
  return { processes, reload, serving, untilPaused: () => paused.promise }
}

test('Processes pauses at a replica that crashes, and the next change restarts the others one at a time', async (t) => {
  const { processes, reload, serving, untilPaused } = await startReplicas(t)
  const [, ...others] = serving()

  const broken = reload('--crash')
  await Promise.race([untilPaused(), broken])
  assert.deepEqual(serving(), others)

  let fewest = Infinity
  const fixed = reload('--fixed')
  while (!(await Promise.race([fixed.then(() => true), sleep(5)])))
    fewest = Math.min(fewest, serving().length)

  assert.equal(await broken, undefined)
  assert.equal(fewest, 2)
  assert.deepEqual(
    processes.running.flatMap(({ process }) => process.args),
    ['--fixed', '--fixed', '--fixed'],
  )
})

test('Processes stops every process when it is closed during a change that waits', async (t) => {
  const { processes, reload, untilPaused } = await startReplicas(t)
  const broken = reload('--crash')
  await Promise.race([untilPaused(), broken])

  await processes.close('SIGTERM')

  assert.equal(await broken, undefined)
  assert.deepEqual(
    processes.running.map(({ child }) => child.isRunning()),
    [false, false, false],
  )
})

/** Takes the place of a gateway's program. It is ready, but its replica is not if that has `--unready` or `--crash`. */
const GATEWAY_WITH_REPLICA = `
  const isUnready = process.argv.lastIndexOf('--unready') > process.argv.indexOf('--')
  const server = process.getBuiltinModule('http').createServer(({ url }, response) =>
    response.writeHead(isUnready && url.startsWith('/replica') ? 503 : 200).end())
  server.listen(0, '127.0.0.1', () => {
    const http = 'http://127.0.0.1:' + server.address().port
    process.send({ kind: 'ready', http, replica: { http: http + '/replica' } })
    if (process.argv.includes('--crash')) process.send({ kind: 'update', fields: { replica: null } })
  })
  process.on('disconnect', () => process.exit())
  await new Promise(() => {})`

for (const flaw of ['--unready', '--crash'])
  test(`a reload keeps the last ready replica after ${flaw}, although every gateway is ready`, async (t) => {
    const preload = `--import=data:text/javascript;base64,${btoa(GATEWAY_WITH_REPLICA)}`
    t.mock.property(process, 'env', { ...process.env, NODE_OPTIONS: preload })
    const processes = new Processes({ log: silent, args: [], hooks: () => ({ onLine() {} }) })
    t.after(() => processes.close('SIGKILL'))

    const file = parseClusterFile(FILE, { path: '/etc/drover/drover.yaml', environment: {} })
    const reload = (...args: string[]) => {
      const own =
        file.machines[0]?.processes.filter(({ role }) => role === 'gateway' || role === 'replica') ?? []
      const all = ['a', 'b'].flatMap((machine) =>
        own.map((one) => ({ ...one, machine, options: {}, args: one.role === 'replica' ? args : [] })),
      )
      return processes.change(combineRoles(all), file)
    }
    const untilReady = () => Promise.all(processes.running.map(({ child }) => child.ready))

    await reload()
    await untilReady()
    const before = processes.running
    void reload(flaw)
    await waitFor('a replacement', 30_000, () => processes.running.find((one) => !before.includes(one)))
    await untilReady()

    // A ready replacement would count after 2 s.
    await sleep(3_000)
    assert.deepEqual(
      before.map(({ child }) => child.isRunning()),
      [false, true],
    )
  })
