/** A cluster of real processes over TCP with TLS. Every thread that listens or connects must use it. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import { freePort } from '#test/support/free-port.ts'
import { Anvil } from '#test/support/anvil.ts'
import { makeAuthority } from '#test/support/certificates.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 60_000

test(
  'a cluster works over TLS and rejects a process that connects without it',
  needs('anvil', 'openssl'),
  async () => {
    await using ends = new AsyncDisposableStack()
    const dir = mkdtempSync(join(tmpdir(), 'drover-tls-'))
    ends.defer(() => rmSync(dir, { recursive: true }))
    const authority = makeAuthority(dir, 'cluster')
    const genesis = join(dir, 'genesis.json')
    writeFileSync(genesis, JSON.stringify(devGenesis(1_700_000_000)))
    const anvil = await Anvil.start(genesis)
    ends.defer(() => anvil.stop())
    const start = async (name: string, ...args: readonly string[]) => {
      const { cert, key, ca } = authority.issue(name)
      const tls = ['--tls-cert', cert, '--tls-key', key, '--tls-ca', ca]
      const process = new DroverProcess(...args, ...tls, '--log-format', 'text')
      ends.defer(() => process.stop())
      return { process, ready: await process.start() }
    }
    const addressOf = async (): Promise<string> => `127.0.0.1:${await freePort()}`

    const host = await start(
      'feed',
      'feed',
      'serve',
      '--datadir',
      join(dir, 'feed'),
      '--listen',
      '127.0.0.1:0',
    )
    const feed = String(host.ready['address'])
    const [masterLink, replicaLink] = [await addressOf(), await addressOf()]
    const member = (role: string, link: string): readonly string[] => [
      ...[role, '--id', role, '--datadir', join(dir, role), '--port', '0', '--link', link],
      ...['--genesis', genesis, '--feed', feed],
    ]
    await start('master', ...member('master', masterLink), '--client', anvil.webSocket)
    await start('replica', ...member('replica', replicaLink), '--rpc-threads', '1')
    const members = ['--masters', masterLink, '--replicas', replicaLink]
    const gateway = await start('gateway', 'gateway', '--port', '0', ...members)

    await anvil.mine(3)
    const url = String(gateway.ready['http'])
    await waitFor('block 3 from a replica', WAIT_MS, async () =>
      (await result(url, 'eth_blockNumber', [])) === '0x3' ? true : undefined,
    )
    await waitFor('a response from the master', WAIT_MS, () => result(url, 'txpool_status', []))

    const plain = await DroverProcess.run('feed', 'inspect', '--feed', feed)
    assert.equal(plain.code, 1)
    assert.match(plain.output, /uses TLS, but this process does not/)
    await host.process.waitForLog(/connected without TLS: set --tls-cert/)
  },
)
