/** `geth --dev` activates a fork at genesis that this release does not know. It changes calls, but not these blocks. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { startCluster } from '#test/support/cluster.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { freePort } from '#test/support/free-port.ts'
import { result } from '#test/support/json-rpc.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const WAIT_MS = 120_000
/** Returns NUMBER. */
const CALL = { jsonrpc: '2.0', id: 1, method: 'eth_call', params: [{ data: '0x435f5260205ff3' }] }

test(
  'beside geth --dev, the node serves calls until the operator trusts the rules',
  needs('geth'),
  async (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'drover-geth-dev-'))
    const port = await freePort()
    const [node, socket] = [`http://127.0.0.1:${port}`, join(dir, 'geth', 'geth.ipc')]
    const args = ['--dev', '--dev.period=1', '--datadir=geth', '--http', `--http.port=${port}`]
    const geth = spawn(GETH, args, { cwd: dir, stdio: 'ignore' })
    const ended = once(geth, 'exit')
    t.after(async () => {
      geth.kill('SIGKILL')
      await ended
      rmSync(dir, { recursive: true, force: true })
    })
    const [genesisFile, configFile] = [join(dir, 'genesis.json'), join(dir, 'master.json')]
    writeFileSync(genesisFile, execFileSync(GETH, ['--dev', 'dumpgenesis']))
    writeFileSync(configFile, '{}')
    const [from] = (await waitFor('geth', WAIT_MS, () => result(node, 'eth_accounts', []))) as string[]
    await result(node, 'eth_sendTransaction', [{ from, to: `0x${'11'.repeat(20)}`, value: '0x1' }])
    const cluster = await startCluster({
      client: `ipc:${socket}`,
      genesisFile,
      isAttached: true,
      replicas: 1,
      masterOptions: () => ['--config', configFile, '--local-proving=off'],
    })
    await using _ = { [Symbol.asyncDispose]: cluster.stop }
    const { master, gateway } = cluster
    const restartWith = async (options: object) => {
      await master.stop()
      writeFileSync(configFile, JSON.stringify(options))
      await master.start()
    }
    const callsRunAt = (where: 'node' | 'replica') =>
      waitFor(`calls at the ${where}`, WAIT_MS, async () => {
        const request = {
          method: 'POST',
          headers: { 'content-type': 'application/json' },
          body: JSON.stringify(CALL),
        }
        const response = await fetch(gateway.url, request)
        const header = (name: string) => response.headers.get(name)
        assert.equal(
          Number(((await response.json()) as { result: string }).result),
          Number(header('x-block-number')),
        )
        assert.deepEqual(
          [header('x-drover-forwarded'), header('x-drover-condition')],
          where === 'node' ? ['1', 'fork/no-rules'] : [null, null],
        )
        return true
      })

    await callsRunAt('node')
    assert.match(
      await (await fetch(`${gateway.url}/ready`)).text(),
      /^ready, but blocks are followed without/,
    )
    assert.deepEqual(await result(gateway.url, 'eth_baseFee', []).then((fee) => typeof fee), 'string')
    await waitFor('matches in the status', WAIT_MS, async () => {
      const { output } = await DroverProcess.run('status', '--gateway', gateway.url)
      assert.match(output, /fork bogotaTime 0\. Blocks are proven by .* matched in a row: [1-9]/)
      return true
    })

    const compared = ['--client', `ipc:${socket}`, '--gateway', gateway.url, '--requests=240', '--json']
    const { output } = await DroverProcess.run('compare', '--untrusted-rules', ...compared)
    const { trustRulesAt, findings } = JSON.parse(output) as {
      trustRulesAt: number | null
      findings: object[]
    }
    assert.equal(trustRulesAt, null)
    assert.match(JSON.stringify(findings), /invalid opcode: DUPN/)
    assert.doesNotMatch(JSON.stringify(findings), /refused/)
    await callsRunAt('node')

    await restartWith({ 'trust-rules-at': 0 })
    await callsRunAt('replica')
    await restartWith({})
    await callsRunAt('node')
  },
)
