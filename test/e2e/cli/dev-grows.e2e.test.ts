/** A trial of `drover dev` grows into a deployment, as docs/get-started/attach.md#from-trial-to-deployment describes. */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { startAnvil } from '#cli/dev/anvil.ts'
import { devGenesis } from '#cli/dev/genesis.ts'
import { silent } from '#base/io/logger.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const WAIT_MS = 90_000
const options = { ...needs('anvil'), timeout: scaled(400_000) }

async function setUp(t: TestContext) {
  const scope = openScope('trial')
  t.after(() => scope.close())
  const dir = mkdtempSync(join(tmpdir(), 'drover-trial-'))
  scope.defer(() => rmSync(dir, { recursive: true }))
  t.mock.property(process, 'env', { ...process.env, HOME: dir })
  const config = join(dir, 'trial', 'drover.yaml')
  const text = () => readFileSync(config, 'utf8')
  const command = (...args: string[]) => DroverProcess.run(...args, `--config=${config}`)
  const port = await freePort()
  return {
    scope,
    dir,
    config,
    text,
    command,
    url: `http://127.0.0.1:${port}`,
    devArgs: [
      'dev',
      `--datadir=${join(dir, 'trial')}`,
      `--port=${port}`,
      `--dashboard-port=${await freePort()}`,
    ],
    edit: (from: string | RegExp, to: string) => writeFileSync(config, text().replace(from, to)),
    start: async (...args: string[]) => {
      const started = new DroverProcess(...args)
      scope.defer(async () => void (await started.kill('SIGINT')))
      await started.start(scaled(WAIT_MS))
      return started
    },
    untilHealthy: (replicas: number) =>
      waitFor(`${replicas} replicas`, WAIT_MS, async () => {
        const { output } = await command('status')
        assert.match(output, /^Healthy/)
        assert.equal(output.match(/^\S+( \(on demand\))? +ready +\d/gm)?.length, replicas, output)
        return true
      }),
  }
}

async function startNode(dir: string, scope: Scope) {
  const genesisFile = join(dir, 'genesis.json')
  writeFileSync(genesisFile, JSON.stringify(devGenesis(Math.floor(Date.now() / 1_000))))
  const onExit = (reason: string) => new Fault('dev/client-failed', reason)
  return startAnvil(
    { dir, genesisFile, proxyPort: await freePort(), blockTimeMs: 1_000, log: silent, onExit },
    scope,
  )
}

test('drover run continues a trial, adds a replica, and spreads it over machines', options, async (t) => {
  const { scope, dir, config, url, devArgs, text, edit, start, command, untilHealthy } = await setUp(t)
  const anvil = await startNode(dir, scope)
  const nodeUrl = `${anvil.webSocket}/?key=hunter2`

  const dev = await start(...devArgs, `--client=${nodeUrl}`, '--replicas=1', '--state-history=777')
  await dev.waitForLog(new RegExp(`Cluster file ${config}\n`))
  await untilHealthy(1)
  assert.doesNotMatch(text() + JSON.stringify(childrenOf(dev.pid)), /hunter2/)
  assert.equal(statSync(join(config, '../secret')).mode & 0o777, 0o600)
  await dev.kill('SIGINT')

  process.env['NODE_RPC_URL'] = nodeUrl
  const run = await start('run', `--config=${config}`)
  await untilHealthy(1)
  assert.equal(await result(url, 'eth_chainId'), '0x7a69')
  assert.match((await command('config', 'show')).output, /--state-history +777 +\S+drover.yaml:\d+/)

  const ports = `listen: 127.0.0.1:${await freePort()}, port: ${await freePort()}`
  edit('\nfeed:', `  dev2: { address: 127.0.0.1, roles: [replica], replica: { id: r2, ${ports} } }\nfeed:`)
  run.signal('SIGHUP')
  await untilHealthy(2)
  const doctor = await command('doctor')
  assert.equal(doctor.code, 0, doctor.output)
  assert.match(doctor.output, /^ok +r2 +running/m)
  await run.kill('SIGINT')

  const network = `127.${randomInt(1, 255)}.${randomInt(255)}`
  for (const i of [1, 2]) edit('address: 127.0.0.1', `address: ${network}.${i}`)
  edit(/\b(listen|port|adminPort|metricsPort): [\d.:]+,?/g, '')
  for (const machine of ['dev1', 'dev2']) await start('run', `--config=${config}`, `--machine=${machine}`)
  await untilHealthy(2)
  assert.equal(await result(`http://${network}.1:8545`, 'eth_chainId'), '0x7a69')
})

test(
  'drover dev applies new options until its file is edited, and then runs the edits',
  options,
  async (t) => {
    const { url, devArgs, text, edit, start, untilHealthy } = await setUp(t)
    // Neither may reach the roles, where it would override the file.
    Object.assign(process.env, { DROVER_MASTERS: '1', DROVER_LISTEN: '127.0.0.1:1' })
    await (await start(...devArgs, '--replicas=1', '--gateways=1')).kill('SIGINT')
    const larger = await start(...devArgs)
    await untilHealthy(2)
    await larger.kill('SIGINT')

    edit('\ngateway:', '\ngateway:\n  denyMethods: eth_gasPrice')
    const edited = text()
    const dev = await start(...devArgs, '--replicas=3')

    await dev.waitForLog(/has been edited, so it replaces the options/)
    await untilHealthy(2)
    await result(url, 'eth_blockNumber')
    await assert.rejects(result(url, 'eth_gasPrice'))
    assert.equal(text(), edited)
    await dev.kill('SIGINT')

    // The first gateway takes the control store over.
    edit(/ +standalone: .*/, '')
    await start(...devArgs)
    await untilHealthy(2)
  },
)

test(
  'a reload of a grown trial restarts one process at a time, and blocks are served',
  options,
  async (t) => {
    const { scope, dir, config, url, devArgs, edit, start, command, untilHealthy } = await setUp(t)
    const anvil = await startNode(dir, scope)
    const dev = await start(...devArgs, `--client=${anvil.webSocket}`, '--replicas=3', '--state-history=777')
    await dev.kill('SIGINT')
    process.env['NODE_RPC_URL'] = anvil.webSocket
    edit('logLevel: warn', 'logLevel: info')
    const dryRun = async (): Promise<string> => (await command('run', '--dry-run')).output
    assert.match(await dryRun(), /no running Drover.* start r1\n/s)

    const run = await start('run', `--config=${config}`)
    await untilHealthy(3)
    assert.match(await dryRun(), /would restart nothing/)

    // Poll for blocks, because beside anvil the replicas fetch all state through the only master, which restarts too.
    const failures: string[] = []
    let polls = 0
    scope.spawn('poll', async (signal) => {
      for (; !signal.aborted; await sleep(50), polls++)
        await result(url, 'eth_getBlockByNumber', ['latest', false]).catch((error) =>
          failures.push(String(error)),
        )
    })

    // Change the master and all replicas.
    edit('stateHistory: 777', 'stateHistory: 888')
    edit('\nfeed:', `\nsnapshots: { url: ${join(dir, 'snapshots')}, trim: false }\nfeed:`)
    assert.match(await dryRun(), /restart \S*m\w+\n +restart r1\n +restart r2\n +restart r3\n$/)
    run.signal('SIGHUP')
    await waitFor('the reload', 3 * WAIT_MS, () => /reloaded the cluster file/.test(run.log) || undefined)
    await untilHealthy(3)
    assert.match(await dryRun(), /would restart nothing/)

    // Whichever replica restarts first cannot open its port, so the others must keep running.
    const working = readFileSync(config, 'utf8')
    for (const id of ['r1', 'r2', 'r3']) {
      const busy = createServer().listen(await freePort(), '127.0.0.1')
      t.after(() => busy.close())
      await once(busy, 'listening')
      edit(new RegExp(`(id: ${id}\\b.*?\\bport: )\\d+`), `$1${(busy.address() as AddressInfo).port}`)
    }
    run.signal('SIGHUP')
    await run.waitForLog(/the reload waits for a process.*"unready":\["r\d"\],"outdated":\["r\d","r\d"\]/)
    assert.match(await dryRun(), /time:\n +restart r\d\n +restart r\d\n$/)

    // Undoing the edit restarts only that replica.
    writeFileSync(config, working)
    run.signal('SIGHUP')
    await untilHealthy(3)
    assert.equal(run.log.match(/drain requested/g)?.length, 4)
    assert.deepEqual(failures, [], `of ${polls} polls`)
    assert.doesNotMatch(run.log, /the chain is stalled/)
    t.diagnostic(`${polls} polls`)
  },
)
