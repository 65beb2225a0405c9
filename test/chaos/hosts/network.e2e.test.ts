import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { after, afterEach, before, describe, test } from 'node:test'
import { waitFor } from '#test/support/wait.ts'
import { HostNetwork, missingForNetwork } from './network.ts'

const SERVER = `for (const port of [80, 81]) http.createServer((_, response) => response.end(os.hostname().repeat(100_000))).listen(port)`
const GID = 61_000

describe('HostNetwork', { skip: missingForNetwork() ?? false }, () => {
  let network: HostNetwork
  const serves = (name: string, port: number) =>
    waitFor(name, 60_000, async () => (await fetch(`http://${network.host(name).address}:${port}`)).text())
  /** Downloads from a server. Only a connection that is expected to hang gets a short timeout. */
  const get = async (from: string, to: string, { seconds = 60, gid = 0 } = {}) => {
    const script = `exec 3<>/dev/tcp/${to.replace(':', '/')}; printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3; tail -c 1 <&3`
    const words = [
      'setpriv',
      `--regid=${gid}`,
      '--clear-groups',
      'timeout',
      String(seconds),
      'bash',
      '-c',
      script,
    ]
    const { code, stdout } = await network.host(from).run(words)
    if (code === 0) return stdout
    return code === 124 ? 'hangs' : 'refused'
  }
  const timed = async (from: string, to: string): Promise<number> => {
    const startMs = performance.now()
    assert.equal(await get(from, to), to[0])
    return performance.now() - startMs
  }

  before(async () => {
    network = await HostNetwork.open({
      a: { zone: 'x' },
      b: { zone: 'y' },
      c: { zone: 'y', mappedPorts: { 8080: 80 } },
    })
    for (const host of network.hosts)
      host.spawn([process.execPath, '-e', SERVER], { log: join(host.dir, 'log') })
    await Promise.all([serves('a', 81), serves('b', 81), serves('c', 8080)])
  })
  afterEach(() => network.heal())
  after(() => network[Symbol.asyncDispose]())

  test('a host behind NAT is reached only at its mapped ports', async () => {
    const results = [get('a', 'c:8080'), get('c', 'c:8080'), get('c', 'a:80'), get('a', 'c:80')]
    assert.deepEqual(await Promise.all(results), ['c', 'c', 'a', 'refused'])
  })

  test('a drop is silent, and affects only its port and its group', async () => {
    await network.drop(
      { from: 'a', to: 'b', ports: [80], gid: GID, direction: 'out' },
      { from: 'a', to: 'a', ports: [80], gid: GID, direction: 'back' },
    )
    for (const to of ['a', 'b']) {
      const hanging = get('a', `${to}:80`, { seconds: 0.3, gid: GID })
      const results = [hanging, get('a', `${to}:81`, { gid: GID }), get('a', `${to}:80`)]
      assert.deepEqual(await Promise.all(results), ['hangs', to, to])
    }
    await network.heal()
    assert.equal(await get('a', 'b:80', { gid: GID }), 'b')
  })

  test('a drop by label affects only the connections that sent its bytes', async () => {
    await network.label('put', 0, Buffer.from('PUT '))
    await network.label('get', 0, Buffer.from('GET '))
    await network.drop({ from: 'a', to: 'b', label: 'get' }, { from: 'b', to: 'a', label: 'put' })
    const results = [get('a', 'b:80', { seconds: 0.3 }), get('b', 'a:80')]
    assert.deepEqual(await Promise.all(results), ['hangs', 'a'])
  })

  test('the test reaches an isolated host, and the other hosts do not', async () => {
    await network.isolate('c')
    await serves('c', 8080)
    assert.equal(await get('b', 'c:8080', { seconds: 0.3 }), 'hangs')
  })

  test('a delay and a limit slow down the traffic between zones', async () => {
    await network.delay(100)
    assert.ok((await timed('a', 'b:80')) >= 200, 'a handshake and a request take two round trips')
    await network.heal()
    await network.throttle('x', '2mbit')
    assert.ok((await timed('a', 'b:80')) >= 300, '100 kB less the burst take a third of a second')
  })

  test('a name follows its host to a new address, and the old one is silent', async () => {
    const old = network.host('b').address
    await network.readdress('b')
    assert.ok((await fetch(`http://${old}:80`, { method: 'HEAD' })).ok)
    assert.deepEqual(await Promise.all([get('a', 'b:80'), get('a', `${old}:80`, { seconds: 0.3 })]), [
      'b',
      'hangs',
    ])
  })

  test('a killed test leaves no process and no directory', async () => {
    const script = `
      const { HostNetwork } = await import(${JSON.stringify(import.meta.resolve('./network.ts'))})
      const [host] = (await HostNetwork.open({ a: {} })).hosts
      console.log(JSON.stringify([host.dir, '/proc/' + host.spawn(['sleep', '600'], { log: '/dev/null' }).pid + '/ns/net']))
      await host.shell('true')
      process.kill(process.pid, 'SIGKILL')`
    const child = spawn(process.execPath, ['--input-type=module', '-e', script])
    const paths = JSON.parse(String(await once(child.stdout, 'data'))) as string[]
    await waitFor('the clean-up', 60_000, () => !paths.some((path) => existsSync(path)) || undefined)
  })
})
