/**
 * Imports a chain file into a store and onto a feed, from which a replica serves it. A file with one flipped
 * bit is rejected, and a killed import resumes.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { freePort } from '#test/support/free-port.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'

const options = needs('execution-apis')
const SUITE = testData('execution-apis')
const CHAIN = join(SUITE, 'chain.rlp')
const GENESIS = join(SUITE, 'genesis.json')
const HEAD = '0xd226371d0b1551adb03fb52b71f08e3e11247fe9b1af994768af8cdaa8e7dcd7'
const WAIT_MS = 60_000

async function withTempDir(run: (dir: string) => Promise<void>): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-import-'))
  try {
    await run(dir)
  } finally {
    rmSync(dir, { recursive: true, force: true })
  }
}

const runImport = (
  dir: string,
  chain: string,
  genesis: string,
  ...more: string[]
): Promise<{ code: number | null; output: string }> =>
  DroverProcess.run('import', chain, '--genesis', genesis, '--datadir', join(dir, 'import'), ...more)

test(
  'a replica with a trie serves the imported conformance chain, and a repeated import changes nothing',
  options,
  () =>
    withTempDir(async (dir) => {
      const address = `unix:${join(dir, 'feed.sock')}`
      const feed = new DroverProcess('feed', 'serve', '--datadir', join(dir, 'feed'), '--listen', address)
      const port = await freePort()
      const replica = new DroverProcess(
        'replica',
        ...[
          '--genesis',
          GENESIS,
          '--feed',
          address,
          '--datadir',
          join(dir, 'replica'),
          '--trie',
          '--verify',
          'strict',
        ],
        ...['--port', String(port), '--listen', `unix:${join(dir, 'replica.sock')}`],
        // Old receipts require re-executing their blocks, in a low-priority thread.
        ...['--rpc-evm-timeout', '30s'],
      )
      try {
        await feed.start()
        const { code, output } = await runImport(dir, CHAIN, GENESIS, '--feed', address)
        assert.equal(code, 0, output)
        assert.match(output, /"message":"import complete".*"head":54.*"blocks":54/)
        await replica.start()
        const url = `http://127.0.0.1:${port}`
        // The last block becomes safe and finalized in a later record than the one that makes it the head.
        for (const tag of ['latest', 'safe', 'finalized'])
          await waitFor(`the ${tag} block`, WAIT_MS, async () => {
            const block = (await result(url, 'eth_getBlockByNumber', [tag, false])) as { hash: string }
            return block.hash === HEAD || undefined
          })
        assert.equal(await result(url, 'eth_blockNumber'), '0x36')
        const old = (await result(url, 'eth_getBlockReceipts', ['0x2'])) as { root?: string }[]
        assert.ok(
          old.every(({ root }) => /^0x[0-9a-f]{64}$/.test(root ?? '')),
          'receipts of old forks have their roots',
        )
        const again = await runImport(dir, CHAIN, GENESIS, '--feed', address)
        assert.equal(again.code, 0, again.output)
        assert.match(again.output, /"message":"import complete".*"blocks":0/)
      } finally {
        await replica.stop()
        await feed.stop()
      }
    }),
)

test(
  'import rejects a file or a genesis with one flipped bit, and names the block and the field',
  options,
  () =>
    withTempDir(async (dir) => {
      const chain = Uint8Array.from(readFileSync(CHAIN))
      chain[chain.length >> 1] = (chain[chain.length >> 1] as number) ^ 1
      const file = join(dir, 'chain.rlp')
      writeFileSync(file, chain)
      const corrupted = await runImport(dir, file, GENESIS)
      assert.equal(corrupted.code, 1)
      assert.match(
        corrupted.output,
        /block \d+ \(?0x.*is not valid: \w+: .*import\/rejected|malformed chain file at byte \d+.*import\/malformed/,
      )
      const genesis = JSON.parse(readFileSync(GENESIS, 'utf8')) as {
        alloc: Record<string, { balance: string }>
      }
      const [account] = Object.values(genesis.alloc)
      assert.ok(account)
      account.balance = `0x${(BigInt(account.balance) ^ 1n).toString(16)}`
      const other = join(dir, 'genesis.json')
      writeFileSync(other, JSON.stringify(genesis))
      rmSync(join(dir, 'import'), { recursive: true })
      const foreign = await runImport(dir, CHAIN, other)
      assert.equal(foreign.code, 1)
      assert.match(foreign.output, /block 1 .*is not valid: parentHash: .*import\/rejected/)
    }),
)

test('a killed import resumes, and a file that is truncated within a block is reported', options, () =>
  withTempDir(async (dir) => {
    const whole = readFileSync(CHAIN)
    const half = join(dir, 'half.rlp')
    writeFileSync(half, whole.subarray(0, whole.length >> 1))
    const cut = await runImport(dir, half, GENESIS)
    assert.equal(cut.code, 1)
    assert.match(cut.output, /the file ends within a block.*import\/malformed/)
    const killed = new DroverProcess('import', CHAIN, '--genesis', GENESIS, '--datadir', join(dir, 'import'))
    await killed.start()
    await killed.kill('SIGKILL')
    const rest = await runImport(dir, CHAIN, GENESIS)
    assert.equal(rest.code, 0, rest.output)
    assert.match(rest.output, new RegExp(`"message":"import complete".*"head":54,"hash":"${HEAD}"`))

    const data = ['--datadir', join(dir, 'import')]
    const checked = await DroverProcess.run('check', ...data)
    assert.equal(checked.code, 0, checked.output)
    assert.match(checked.output, /^block 54: \d+ accounts and \d+ slots match the header's state root 0x/m)
  }),
)

test('an import that a signal interrupts exits with 1, unless it is complete', options, () =>
  withTempDir(async (dir) => {
    // The signal is raised as the process reports that it is ready. One from here could come after the last block.
    const preload = join(dir, 'signal-when-ready.cjs')
    writeFileSync(
      preload,
      `const { send } = process
      if (send) process.send = (...args) => {
        if (args[0].kind === 'ready') process.emit('SIGTERM', 'SIGTERM')
        return send.apply(process, args)
      }`,
    )
    const stopped = new DroverProcess('import', CHAIN, '--genesis', GENESIS, '--datadir', join(dir, 'import'))
    stopped.from(join(import.meta.dirname, '../../..'), {
      ...process.env,
      NODE_OPTIONS: `--require "${preload}"`,
    })
    await stopped.start()
    assert.equal(await stopped.waitForExit(), 1)
    await stopped.waitForLog(/interrupted at block 0.*import\/stopped/)
    assert.equal((await runImport(dir, CHAIN, GENESIS)).code, 0)
    await stopped.start()
    assert.equal(await stopped.waitForExit(), 0, stopped.log)
  }),
)
