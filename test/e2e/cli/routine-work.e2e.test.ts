/**
 * Follows the procedures of docs/operations on two machines beside a real geth, while callers read. The control store
 * of two gateways has one voter, so it is down whenever the first gateway restarts.
 */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createCertificates } from '#service/cluster-file/certificates.ts'
import { startAttachedRig } from '#test/e2e/geth/attached/rig.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 120_000
const BLOCK_MS = 2_000

/**
 * Starts the cluster, calls `work`, and asserts that no read has failed or stepped back meanwhile.
 *
 * @param gateways if they restart, a caller tries the other one, as a load balancer would
 */
async function whileReading(
  gateways: 'restart' | 'stay',
  work: (cluster: Awaited<ReturnType<typeof startCluster>>) => Promise<void>,
) {
  await using stack = new AsyncDisposableStack()
  const cluster = await startCluster(stack)
  let hasPassed = false
  stack.defer(() => void (hasPassed || console.error(cluster.machines.map(({ log }) => log).join('\n'))))
  for (const i of cluster.hosts.keys()) await cluster.untilServing(i)
  const failures: unknown[] = []
  let highest = 0
  let isDone = false
  const read = async (host: string): Promise<void> => {
    const url = `http://${host}:8545`
    const seen = highest
    const head = await result(url, 'eth_blockNumber')
    if (Number(head) < seen) failures.push(`block ${Number(head)} after ${seen}`)
    highest = Math.max(highest, Number(head))
    await result(url, 'eth_getBalance', [`0x${'0'.repeat(40)}`, 'latest'])
    for (const number of [head, '0x1'])
      if ((await result(url, 'eth_getBlockByNumber', [number, false])) === null)
        failures.push(`block ${Number(number)} is unknown`)
  }
  const callers = [cluster.hosts, cluster.hosts.toReversed()].map(async ([own = '', other = '']) => {
    for (; !isDone; await sleep(gateways === 'stay' ? 20 : 400))
      await read(own)
        .catch((error) => (gateways === 'stay' ? Promise.reject(error) : read(other)))
        .catch((error) => failures.push(`${new Date().toISOString()} ${error}`))
  })
  await work(cluster).finally(() => (isDone = true))
  await Promise.all(callers)
  assert.deepEqual(failures, [])
  hasPassed = true
}

async function startCluster(stack: AsyncDisposableStack) {
  const { path: dir } = stack.use(mkdtempDisposableSync(join(tmpdir(), 'drover-routine-')))
  process.env['CACHE_DIRECTORY'] = join(dir, 'cache')
  const rig = await startAttachedRig({
    accounts: 20,
    slots: 20,
    seed: 'routine',
    history: 6,
    finalityLag: 3,
    payments: 1,
  })
  stack.defer(rig.stop)
  const subnet = `127.${randomInt(1, 255)}.${randomInt(255)}`
  const hosts = [`${subnet}.1`, `${subnet}.2`]
  const path = join(dir, 'drover.yaml')
  const write = (files: Record<string, string>): void => {
    for (const [name, text] of Object.entries(files)) writeFileSync(join(dir, name), text)
  }
  const credentials = {
    secret: 'the first secret of the cluster',
    ...(await createCertificates('test', hosts)),
  }
  write({
    ...credentials,
    'drover.yaml': `
cluster: test
chain: ${Number(await result(rig.twin, 'eth_chainId'))}
datadir: data
minFreeDisk: 0
secretFile: secret
tls: { cert: cert, key: key, ca: ca }
feed: { embedded: n1 }
master: { client: ${rig.socket}, localProving: off }
replica: { rpcThreads: 1, syncDutyCycle: 100, drainDelay: 100ms }
gateway: { drainDelay: 100ms }
machines:
${hosts.map((host, i) => `  n${i + 1}: { address: ${host}, roles: [master, replica, gateway] }`).join('\n')}
`,
  })
  const argsOf = (i: number): string[] => ['--config', path, '--machine', `n${i + 1}`]
  const machines = hosts.map((_, i) => new DroverProcess('run', ...argsOf(i), '--log-format', 'text'))
  stack.defer(async () => void (await Promise.all(machines.map((one) => one.kill('SIGINT')))))
  let producing: Promise<unknown> = Promise.resolve()
  const timer = setInterval(() => void (producing = producing.then(() => rig.network.block())), BLOCK_MS)
  stack.defer(async () => void (clearInterval(timer), await producing))
  /** Waits until the gateway and the replica of a machine serve a new block. */
  const untilServing = async (i: number): Promise<void> => {
    const head = Number(await result(rig.twin, 'eth_blockNumber'))
    for (const url of [8555, 8545].map((port) => `http://${hosts[i]}:${port}`))
      await waitFor(
        url,
        WAIT_MS,
        async () => Number(await result(url, 'eth_blockNumber')) > head || undefined,
      )
  }
  await Promise.all(machines.map((machine) => machine.start()))
  return {
    ...{ hosts, machines, credentials, write, argsOf, untilServing },
    edit: (from: string, to: string) =>
      write({ 'drover.yaml': readFileSync(path, 'utf8').replace(from, to) }),
    /** Reloads a machine, and returns the roles that it has restarted. */
    async reload(i: number): Promise<string> {
      const machine = machines[i] as DroverProcess
      const { length } = machine.log
      machine.signal('SIGHUP')
      const roles = await waitFor(
        'the reload',
        WAIT_MS,
        () => / restarted=(.*)/.exec(machine.log.slice(length))?.[1],
      )
      await untilServing(i)
      return roles
    },
  }
}

test(
  'a rejected file fails the reload, and keeps neither a role nor the status from running',
  needs('geth'),
  () =>
    whileReading('restart', async ({ machines, edit, argsOf, untilServing }) => {
      const machine = machines[1] as DroverProcess
      assert.equal((await DroverProcess.run('run', '--dry-run', ...argsOf(1))).code, 0)
      edit('rpcThreads', 'rpcThraeds')
      assert.equal((await DroverProcess.run('run', '--dry-run', ...argsOf(1))).code, 2)
      machine.signal('SIGHUP')
      await machine.waitForLog(/cannot reload the cluster file/)
      for (const { pid } of childrenOf(machine.pid)) process.kill(pid, 'SIGKILL')
      await untilServing(1)
      assert.match(
        (await DroverProcess.run('status', ...argsOf(1))).output,
        /last accepted version.*n2-gateway/s,
      )
      await machine.kill('SIGTERM')
      await machine.start()
      await untilServing(1)
    }),
)

test('the secret, the certificate and the CA are replaced in three rounds', needs('geth'), () =>
  whileReading('restart', async ({ hosts, credentials: old, write, reload }) => {
    const secret = 'the second secret of the cluster'
    const { ca, ...identity } = await createCertificates('test', hosts)
    for (const round of [
      { secret: `${old.secret}\n${secret}\n`, ca: old.ca + ca },
      { secret: `${secret}\n${old.secret}\n`, ...identity },
      { secret, ca },
    ]) {
      write(round)
      for (const i of hosts.keys()) assert.match(await reload(i), /gateway\+replica,master/)
    }
  }),
)

test('a new generation replaces the feed on the same machine, and then on another', needs('geth'), () =>
  whileReading('stay', async ({ hosts, edit, reload }) => {
    for (const [from, to, order] of [
      ['embedded: n1', 'embedded: n1, generation: 2', [0, 1]],
      ['embedded: n1, generation: 2', 'embedded: n2, generation: 3', [1, 0]],
    ] as const) {
      edit(from, to)
      for (const i of order) assert.doesNotMatch(await reload(i), /gateway/)
      await waitFor('the new feed', WAIT_MS, async () => {
        const status = await (await fetch(`http://${hosts[0]}:8611/status`)).text()
        return JSON.parse(status).group.feed.startsWith(`test/${to.at(-1)}@`) || undefined
      })
    }
  }),
)
