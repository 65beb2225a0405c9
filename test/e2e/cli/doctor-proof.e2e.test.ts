/** `drover doctor` says that Drover works with a node only after it has proven one of its blocks. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { Devnet } from '#test/e2e/geth/devnet.ts'
import { fund, Wallet } from '#test/e2e/geth/wallet.ts'
import { Anvil } from '#test/support/anvil.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result, rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { startRpcServer } from '#test/support/rpc-server.ts'

const WORKS = /Drover works with this node(\.|, with the limits above\.)$/
const UNPROVEN = /Nothing has failed, but only a proven block shows that Drover works with this node\.$/
const NO_WITNESS = /^(admin_|debug_executionWitness)/
const NO_RULES = /^(admin_|eth_config|debug_chainConfig)/

/** Runs `doctor`, and returns its exit code followed by its output, in one line. */
async function doctor(client: string, ...flags: string[]): Promise<string> {
  const { code, output } = await DroverProcess.run(
    'doctor',
    '--client',
    client,
    '--min-free-disk=0',
    ...flags,
  )
  return `${code} ${output}`.replaceAll(/\s+/g, ' ').trim()
}

test('doctor proves a block of geth with the source that a master would use', needs('geth'), async (t) => {
  const wallet = new Wallet('doctor')
  const net = await Devnet.start({ alloc: fund(wallet) })
  t.after(() => net.stop())
  const { ipc, http } = await net.addNode({ kind: 'ordinary', args: ['--http.api', 'eth,net,web3,debug'] })
  /** Runs `doctor` behind a proxy that hides methods, and may keep only the root of each proof. */
  const behindProxy = async (hidden: RegExp, proofs: 'whole' | 'truncated', ...flags: string[]) => {
    const proxy = await startRpcServer('http', async ({ method, params }) => {
      if (hidden.test(method)) return { error: { code: -32_601, message: 'method not found' } }
      const reply = await rpcCall(http, method, params)
      if (proofs === 'truncated')
        (reply.result as { accountProof?: string[] } | null)?.accountProof?.splice(1)
      return reply
    })
    return doctor(proxy.url, ...flags).finally(() => proxy.stop())
  }

  await t.test('at block 0, it does not claim that Drover works', async () => {
    const report = await doctor(ipc)
    assert.match(report, /^0 .* unknown block proof no block was proven: /)
    assert.match(report, / unknown sizing not measured, /)
    assert.match(report, UNPROVEN)
  })
  await net.produce()
  await net.produce({ txs: [await wallet.sign({ to: new Wallet('payee').address, value: 1n })] })
  await net.produce()
  const healthy = [
    ['witness', () => doctor(ipc)],
    ['proofs', () => behindProxy(NO_WITNESS, 'whole')],
    ['hints', () => behindProxy(NO_RULES, 'whole')],
  ] as const
  for (const [source, run] of healthy)
    await t.test(`the newest block with a transaction is proven by ${source}`, async () => {
      const report = await run()
      assert.match(
        report,
        RegExp(`^0 .* ok block proof proved block 2 \\(transactions: 1; source: ${source}\\)`),
      )
      assert.match(report, / ok calls the probe of the node's EVM succeeds\. /)
      assert.match(report, / ok sizing from a sample of blocks 1 to 3, .* The feed grows by [\d.]+ MB a day/)
      assert.match(report, WORKS)
    })
  for (const [name, hidden] of Object.entries({ with: NO_WITNESS, without: NO_RULES }))
    await t.test(`it fails on useless proofs ${name} rules`, async () => {
      const report = await behindProxy(hidden, 'truncated')
      assert.match(report, /^1 .* failed block proof no source proves block 2\. .* hints: /)
      assert.match(report, /Drover cannot work with this node as it is configured\.$/)
    })
  await t.test('a master with --genesis does not depend on them', async () => {
    const report = await behindProxy(NO_WITNESS, 'truncated', '--genesis', net.genesisFile)
    assert.match(report, /^0 .* unknown block proof /)
  })
})

test('doctor executes a block of a dev node', needs('anvil'), async (t) => {
  const anvil = await Anvil.plain()
  t.after(() => anvil.stop())
  const [from] = (await result(anvil.http, 'eth_accounts')) as string[]
  await result(anvil.http, 'eth_sendTransactionSync', [{ from, to: from, value: '0x1' }])
  assert.match(
    await doctor(anvil.http),
    /^0 .* ok block proof proved block 1 \(transactions: 1; source: trace\)/,
  )
})
