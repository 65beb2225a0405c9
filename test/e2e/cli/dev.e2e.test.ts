/**
 * `drover dev` as a new user runs it: a whole cluster with two masters. One master is killed, and no process
 * is left behind.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { freePort } from '#test/support/free-port.ts'
import { processOf } from '#test/support/attached-cluster.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const RETURN_MS = 30_000

test('drover dev with two masters survives the kill of one, restarts it, and leaves no process behind', {
  ...needs('anvil'),
  timeout: scaled(400_000),
}, async () => {
  const port = await freePort()
  const options = ['--gateways', '1', '--replicas', '1', '--block-time', '250ms', '--port', String(port)]
  const dev = new DroverProcess('dev', `--dashboard-port=${await freePort()}`, ...options)
  let children: number[] = []
  try {
    const { gateway } = (await dev.start()) as { gateway: string }
    const pid = dev.pid as number
    const number = async (): Promise<number> => Number(await result(gateway, 'eth_blockNumber'))
    const grows = async (): Promise<void> => {
      const from = await waitFor('a response', RETURN_MS, number)
      await waitFor('the head to advance', RETURN_MS, async () =>
        (await number()) > from + 3 ? true : undefined,
      )
    }
    await grows()
    for (const name of ['m1', 'm2', 'r1']) assert.match(dev.log, new RegExp(`^  ${name} +http://`, 'm'))
    const first = processOf(pid, 'm1')
    assert.ok(first)
    process.kill(first, 'SIGKILL')
    await grows()
    await waitFor('m1 to restart', RETURN_MS, () =>
      (processOf(pid, 'm1') ?? first) !== first ? true : undefined,
    )
    await grows()
    children = childrenOf(pid).map((child) => child.pid)
  } finally {
    // Not `stop`, which would kill a supervisor that is slow to stop its children one after another.
    await dev.kill('SIGTERM')
  }
  assert.ok(children.length >= 6)
  const alive = children.filter((child) => {
    try {
      return process.kill(child, 0)
    } catch {
      return false
    }
  })
  assert.deepEqual(alive, [], dev.log)
})

test('drover dev moves on to the next port if one is taken just before its process binds it', {
  ...needs('anvil'),
  timeout: scaled(400_000),
}, async (t) => {
  const ports = [await freePort(), await freePort()]
  // Runs first in each process, and takes the port that it was given, as another program might.
  const thief = `import { createServer } from 'node:net'
    import { readFileSync } from 'node:fs'
    const [role, flag, file] = process.argv.slice(2)
    const port = flag === '--config' && Number(readFileSync(file, 'utf8').match(role + ': .* port: ([0-9]+)')?.[1])
    if (${JSON.stringify(ports)}.includes(port)) createServer().listen(port, '127.0.0.1').unref()`
  t.mock.property(process, 'env', {
    ...process.env,
    NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(thief)}`,
  })
  const sizes = ['--masters=1', '--replicas=1', '--gateways=1']
  const dev = new DroverProcess('dev', ...sizes, `--port=${ports[0]}`, `--dashboard-port=${ports[1]}`)
  t.after(() => dev.kill('SIGTERM'))

  const { gateway, page } = (await dev.start()) as { gateway: string; page: string }

  for (const port of ports) await dev.waitForLog(new RegExp(`:${port} is already in use`))
  assert.equal(await waitFor('a response', RETURN_MS, () => result(gateway, 'eth_chainId')), '0x7a69')
  assert.equal(await (await fetch(`${page}/live`)).text(), 'live')
})
