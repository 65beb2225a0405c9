/**
 * Installs the `npm pack` tarball and a git URL in an empty project with the machine's own Node, without the clone's
 * packages, and runs it.
 */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import test from 'node:test'
import { promisify } from 'node:util'
import { DEV_ACCOUNTS } from '#cli/dev/genesis.ts'
import { describeCommit, ownBuild, ownRelease } from '#service/runtime/release.ts'
import {
  assertDemoStarts,
  createGitUrl,
  machineEnv,
  runIn,
  startDev,
} from '#test/support/installed-package.ts'
import { result } from '#test/support/json-rpc.ts'
import { anvilPath, GETH, needs } from '#test/support/prerequisites.ts'
import { socketRequest } from '#test/support/socket-rpc.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { bundledPrebuilds } from '#tools/release/prebuilds.ts'

const WAIT_MS = 120_000
/** npx must not fetch a package of this name. */
const DROVER = ['--no', '--', 'drover']

/** The package brings neither Node 26 nor anvil, so they come from the PATH. */
const env = {
  ...machineEnv,
  PATH: [dirname(process.execPath), dirname(anvilPath() ?? '.'), machineEnv.PATH].join(delimiter),
}

async function run(cwd: string, command: string, ...words: readonly string[]): Promise<string> {
  return (await promisify(execFile)(command, words, { cwd, env })).stdout
}

test('the installed package runs a cluster and its dashboard in an empty directory', {
  timeout: scaled(900_000),
}, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover package '))
  t.after(() => rmSync(dir, { recursive: true, force: true }))
  const installation = { drover: ['npx', ...DROVER], cwd: dir, env, waitMs: WAIT_MS }
  await run(ROOT, 'npm', 'pack', '--pack-destination', dir)
  const install = [
    'install',
    '--prefix',
    dir,
    '--prefer-offline',
    '--no-audit',
    `./drover-${ownRelease()}.tgz`,
  ]
  const { stderr } = await promisify(execFile)('npm', install, { cwd: dir, env: machineEnv })
  assert.doesNotMatch(stderr, /npm warn/i)
  for (const absent of ['drover/src', 'typescript', 'esbuild', 'viem', '.bin/node', '@foundry-rs'])
    assert.ok(!existsSync(join(dir, 'node_modules', absent)), absent)
  for (const { name } of bundledPrebuilds())
    assert.ok(existsSync(join(dir, 'node_modules', 'drover', 'node_modules', name, 'package.json')), name)
  assert.equal(await run(dir, 'npx', ...DROVER, '--version'), `drover ${ownBuild(describeCommit)}\n`)

  await t.test('drover dev runs its own chain', needs('anvil'), async () => {
    await using dev = await startDev(installation, '--datadir=own', '--masters=1', '--gateways=1')
    const transfer = { from: DEV_ACCOUNTS[0], to: DEV_ACCOUNTS[1], value: '0x1' }
    const trace = await waitFor('a trace', WAIT_MS, () =>
      result(dev.gateway, 'debug_traceCall', [transfer, 'latest', { tracer: 'callTracer' }]),
    )
    assert.partialDeepStrictEqual(trace, { gasUsed: '0x5208' })
    for (const file of ['', 'page.js', 'style.css'])
      assert.equal((await fetch(`${dev.page}/${file}`)).status, 200, file)
  })

  await t.test('drover dev follows the chain of a geth node', needs('geth'), async () => {
    // Create a test chain as docs/get-started/attach.md#a-geth-test-chain describes.
    const genesis = await run(dir, GETH, '--dev', 'dumpgenesis')
    writeFileSync(join(dir, 'genesis.json'), genesis.replace('"bogotaTime":0,', ''))
    await run(dir, GETH, '--datadir=geth', 'init', 'genesis.json')
    const socket = join(dir, 'geth', 'geth.ipc')
    const geth = spawn(GETH, ['--dev', '--dev.period=1', '--datadir=geth'], { cwd: dir, stdio: 'ignore' })
    const ended = once(geth, 'exit')
    try {
      await waitFor('geth', WAIT_MS, () => existsSync(socket) || undefined)
      await using dev = await startDev(installation, '--client=ipc:geth/geth.ipc', '--state=on-demand')
      const request = { jsonrpc: '2.0', id: 1, method: 'eth_getBlockByNumber', params: ['0x2', false] }
      const own = JSON.parse(await socketRequest(socket, JSON.stringify(request))) as { result: object }
      assert.deepEqual(await result(dev.gateway, request.method, request.params), own.result)
    } finally {
      geth.kill('SIGKILL')
      await ended
    }
  })
})

test('drover dev starts after an install of a git URL into a project', {
  ...needs('anvil'),
  timeout: scaled(900_000),
}, async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'drover-project-'))
  t.after(() => rmSync(dir, { recursive: true, force: true }))
  writeFileSync(join(dir, 'package.json'), '{}')

  await runIn(dir, 'npm', 'install', await createGitUrl(dir))

  await assertDemoStarts(join(dir, 'node_modules', '.bin', 'drover'), dir)
})
