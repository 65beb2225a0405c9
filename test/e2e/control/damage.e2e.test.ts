/** Damage to the files of real feed hosts and control store members. */
import assert from 'node:assert/strict'
import { globSync, mkdtempDisposableSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { silent } from '#base/io/logger.ts'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import { createPrng } from '#base/lib/prng.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { waitFor } from '#test/support/wait.ts'
import { postJson, type RigMember, startControlRig } from './rig.ts'

const WAIT_MS = 90_000

function flipLastBit(pattern: string): void {
  for (const path of globSync(pattern)) {
    const bytes = readFileSync(path)
    writeFileSync(path, bytes.with(-1, (bytes.at(-1) as number) ^ 1))
  }
}

function untilOutput(pattern: RegExp, ...command: string[]): Promise<string> {
  return waitFor(`${pattern}`, WAIT_MS, async () => {
    const { output } = await DroverProcess.run(...command)
    assert.match(output, pattern)
    return output
  })
}

const untilStatus = (pattern: RegExp, address: string) =>
  untilOutput(pattern, 'status', '--json', '--join', address)
const untilLog = (process: DroverProcess, line: RegExp) =>
  waitFor(`${line}`, WAIT_MS, () => line.test(process.log) || undefined)
const untilKey = (port: number) =>
  waitFor(
    'the key',
    WAIT_MS,
    async () => JSON.stringify(await postJson(port, '/get', { key: 'k' })).includes('kept') || undefined,
  )

function own(t: TestContext, ...args: string[]): DroverProcess {
  const process = new DroverProcess(...args)
  t.after(() => process.kill('SIGKILL'))
  return process
}

test('a feed host names a lost end and damage that nobody reads, until the remedies are applied', async (t) => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-damage-'))
  const deps = {
    disk: createDisk(dir.path),
    checksum,
    clock: createClock(),
    random: createPrng(1),
    log: silent,
  }
  const log = await openSegmentedLog({ segmentBytesMax: 300 }, deps)
  for (let i = 0; i < 4; i++) await log.append([new Uint8Array(100)])
  await log.close()
  const [first = '', last = ''] = globSync(`${dir.path}/*.log`).sort()
  flipLastBit(first)
  truncateSync(last, 64 + 128) // between two records
  const address = `127.0.0.1:${await freePort()}`
  const host = own(t, 'feed', 'serve', '--datadir', dir.path, '--listen', address, '--min-free-disk=0')
  const starting = host.start(WAIT_MS)
  await untilStatus(/position 3 to 3 were synced.*delete the file/, address)
  rmSync(join(dir.path, 'synced-end'))
  await starting
  await untilStatus(/0\.log is damaged at byte 192.*#a-damaged-feed/, address)
  flipLastBit(first)
  await untilLog(host, /damaged at byte 192.*files are intact again/s)
})

test('the only member rewrites its damaged files while it runs, and names them if it cannot start', async () => {
  await using rig = await startControlRig('drover', { count: 1 })
  const { dir, port, address, process } = rig.members[0] as RigMember & { process: DroverProcess }
  await postJson(port, '/set', { key: 'k', value: 'kept' })
  flipLastBit(`${dir}/{*.log,member,manifest}`)
  await untilLog(process, /files are damaged.*files are intact again/s)
  await process.kill('SIGKILL')
  await process.start()
  await untilKey(port)

  await process.kill('SIGKILL')
  flipLastBit(`${dir}/snapshot-*`)
  const starting = process.start(WAIT_MS)
  await untilStatus(/\.full is damaged.*#the-control-store/, address)
  flipLastBit(`${dir}/snapshot-*`)
  await starting
  await untilKey(port)
})

test('a damaged member waits for a quorum of the others, and then replaces itself', async () => {
  await using rig = await startControlRig('drover')
  const [first, second] = rig.members as [RigMember & { process: DroverProcess }, RigMember]
  await postJson(first.port, '/set', { key: 'k', value: 'kept' })
  for (const { process } of [first, second]) await process.kill('SIGTERM')
  flipLastBit(`${first.dir}/*.log`)
  const starting = first.process.start(WAIT_MS)
  await untilStatus(/the journal is damaged/, first.address)
  assert.doesNotMatch(first.process.log, /discarding/)
  await Promise.all([second.process.start(), starting])
  await untilOutput(/^(?!.*\n *1 ).*\d{9} +\S+ +(voter|leader)/s, 'control', 'members', ...rig.flags)
  for (const { process } of [first, second]) await process.kill('SIGTERM')
  await first.process.start()
  await untilKey(first.port)
})

test("a gateway's damaged member replaces itself", async (t) => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-damage-'))
  const addresses = [await freePort(), await freePort(), await freePort()]
    .map((port) => `127.0.0.1:${port}`)
    .sort()
  const flags = ['--control', addresses.join(), '--control-cache-dir', dir.path]
  const gateways = addresses.map((address, i) =>
    own(
      t,
      'gateway',
      '--port=0',
      '--processes=1',
      '--replicas=127.0.0.1:1',
      `--listen=${address}`,
      `--control-datadir=${dir.path}/${i}`,
      ...flags,
    ),
  )
  await Promise.all(gateways.map((gateway) => gateway.start()))
  const voters = '(.*(voter|leader) ){3}'
  const before = await untilOutput(new RegExp(voters, 's'), 'control', 'members', ...flags)
  const id = new RegExp(`(\\d{9}) +${addresses[0]}`).exec(before)?.[1] ?? assert.fail()
  await gateways[0]?.kill('SIGKILL')
  flipLastBit(`${dir.path}/0/member`)
  await gateways[0]?.start()
  await untilOutput(new RegExp(`^(?!.*${id})${voters}`, 's'), 'control', 'members', ...flags)
  await Promise.all(gateways.map((gateway) => gateway.kill('SIGKILL')))
})

test('a damaged member rejoins under its listed address, and keeps its files under an unknown one', async (t) => {
  await using rig = await startControlRig('drover')
  const { process, dir, address } = rig.members[0] as RigMember & { process: DroverProcess }
  await process.kill('SIGTERM')
  flipLastBit(`${dir}/member`)
  const alias = address.replace('127.0.0.1', 'localhost')
  const unknown = own(t, ...process.args, '--advertise', alias)
  await assert.rejects(unknown.start(8_000), /files are damaged/)
  await unknown.kill('SIGKILL')
  const known = own(t, ...process.args, '--listen', alias)
  await known.start(WAIT_MS)
  await untilOutput(/^(?!.*\n *1 ).*\d{9} +\S+ +(voter|leader)/s, 'control', 'members', ...rig.flags)
  await known.kill('SIGKILL')
})
