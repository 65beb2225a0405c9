/** A request that crashes the addon does so once: the restarted process serves it in WebAssembly. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempDisposableSync, utimesSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { NATIVE_MODULES } from '#base/io/node/process/native-modules.ts'
import { openRig } from '#test/e2e/cluster/rig.ts'
import { UNCACHED } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import { MARKER } from './crash-on-marker.ts'

const HAS_ADDON = existsSync(NATIVE_MODULES.evm.path) ? {} : { skip: 'needs the native addon' }
const WAIT_MS = 30_000
const IDENTITY = `0x${'4'.padStart(40, '0')}`
/** A module whose function `f` loads from outside its memory. */
const TRAPPING_MODULE = '0061736d01000000010401600000030201000503010000070501016600000a0a01080041002802001a0b'

const ENDINGS = [
  ['a segmentation fault', `process.kill(process.pid, 'SIGSEGV')`, 'SIGSEGV', true],
  ['an abort', `process.kill(process.pid, 'SIGABRT')`, 'SIGABRT', true],
  ['an illegal instruction', `process.kill(process.pid, 'SIGILL')`, 'SIGILL', true],
  ['a stack overflow in native code', '(function down() { down() })()', 'SIGSEGV', true],
  ['a bus error', `process.kill(process.pid, 'SIGBUS')`, 'SIGBUS', false],
  ['a kill', `process.kill(process.pid, 'SIGKILL')`, 'SIGKILL', false],
  [
    'a trap in WebAssembly',
    `const module = new WebAssembly.Module(Buffer.from('${TRAPPING_MODULE}', 'hex'))
     assert.throws(new WebAssembly.Instance(module).exports.f, /out of bounds/)`,
    null,
    false,
  ],
] as const

for (const [name, code, signal, isRecorded] of ENDINGS)
  test(`${name} is ${isRecorded ? '' : 'not '}recorded as a crash`, HAS_ADDON, () => {
    using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-crash-'))
    const record = join(dir.path, 'record')
    const load = `require(process.argv[1]); require(process.argv[2]).recordCrashes(process.argv[3])`
    const paths = [NATIVE_MODULES.lmdb.path, NATIVE_MODULES.evm.path, record]

    // V8 is told of more stack than there is, so that the recursion overflows the real one.
    const child = spawnSync(process.execPath, ['--stack-size=1000000', '-e', `${load}; ${code}`, ...paths], {
      cwd: dir.path,
    })
    assert.deepEqual([child.signal, child.status], [signal, signal === null ? 0 : null], String(child.stderr))
    assert.equal(existsSync(record), isRecorded)
  })

test('a request crashes the addon only once', { ...needs('anvil'), ...HAS_ADDON }, async (t) => {
  const rig = await openRig({ blockTimeMs: 1_000, replicas: 1, isCombined: true, ...UNCACHED })
  t.after(() => rig.close())
  const { dir, gateway, replicas } = rig.cluster
  const [{ process: replica, url }] = replicas as [(typeof replicas)[number]]

  const echo = (data: string) => result(url, 'eth_call', [{ to: IDENTITY, data: `0x${data}` }, 'latest'])
  const restart = async (): Promise<void> => {
    await replica.stop()
    await replica.start()
    await waitFor('the replica to serve', WAIT_MS, () => echo('01'))
  }
  const crash = async (): Promise<void> => {
    await assert.rejects(echo(MARKER))
    await replica.waitForExit()
    assert.equal(replica.exitStatus, 'SIGSEGV')
  }

  const preload = join(import.meta.dirname, 'crash-on-marker.ts')
  replica.withEnv({ NODE_OPTIONS: `--import=${preload}`, CRASH_ON_MARKER: '1' })
  await restart()
  await crash()

  await restart()
  assert.equal(await echo(MARKER), `0x${MARKER}`)
  assert.match(await (await fetch(`${url}/metrics`)).text(), /^drover_evm_sandboxed 1$/m)
  await waitFor('status to name the crash', WAIT_MS, async () => {
    const { output } = await DroverProcess.run('status', '--gateway', gateway.url)
    assert.match(output, /r1: the EVM runs in WebAssembly after a crash/)
    return true
  })

  // A crash of two days ago does not count, so the fault is back.
  const earlier = new Date(Date.now() - 48 * 3_600_000)
  utimesSync(join(dir, 'r1', 'addon-crash'), earlier, earlier)
  await restart()
  await crash()
})
