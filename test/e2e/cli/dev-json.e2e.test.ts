/** `drover dev --json`, as a script uses it: read one line, then send requests without retrying. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import test from 'node:test'
import { readClusterFile } from '#service/cluster-file/cluster-file.ts'
import type { Endpoints } from '#cli/dev/cluster.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { scaled, waitFor } from '#test/support/wait.ts'

const BIN = join(import.meta.dirname, '..', '..', '..', 'bin', 'drover.mjs')

test('dev --json prints exactly one line, once every endpoint responds', {
  ...needs('anvil'),
  timeout: scaled(400_000),
}, async () => {
  const ports = ['--port', `${await freePort()}`, '--dashboard-port', `${await freePort()}`]
  const dev = spawn(process.execPath, [BIN, 'dev', '--json', '--masters', '1', '--replicas', '1', ...ports], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const closed = once(dev, 'close')
  let stdout = ''
  dev.stdout.on('data', (bytes: Buffer) => (stdout += bytes.toString()))
  try {
    await waitFor(
      'the ready line',
      120_000,
      () => stdout.includes('\n') || dev.exitCode !== null || undefined,
    )
    const {
      rpc,
      gateways,
      replicas,
      dashboard = '',
      config,
      ...rest
    } = JSON.parse(stdout) as Endpoints & { config: string }
    assert.deepEqual([gateways.length, replicas.length, rest], [2, 1, {}])
    assert.equal(readClusterFile(config).machines.length, 2)
    for (const url of [rpc, ...gateways, ...replicas])
      assert.equal(await result(url, 'eth_chainId'), '0x7a69')
    assert.equal((await fetch(dashboard)).status, 200)
  } finally {
    dev.kill('SIGTERM')
    await closed
  }
  assert.match(stdout, /^[^\n]+\n$/)
})
