/**
 * `drover dev` attached to an anvil that a developer has started, without a genesis file. The cluster must
 * follow what test suites do with a dev node: snapshots, reorgs, and transactions from impersonated accounts.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { DEV_ACCOUNTS, devGenesis } from '#cli/dev/genesis.ts'
import { freePort } from '#test/support/free-port.ts'
import { Anvil } from '#test/support/anvil.ts'
import { childrenOf, DroverProcess } from '#test/support/drover-process.ts'
import { result } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import { untilServing } from './serving.ts'

const FOLLOWED_MS = 30_000
const ALICE = '0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266'
const BOB = '0x70997970c51812dc3a010c7d01b50e0d17dc79c8'
const STRANGER = `0x${'12'.repeat(20)}`
const BROKE = `0x${'34'.repeat(20)}`
/** Deploys a contract that stores the value of each call, plus one. */
const STORAGE_CONTRACT = '0x67346001015f5500005f5260086018f3'

for (const startMode of ['by itself', 'with a genesis file'])
  test(`a cluster follows an anvil started ${startMode} through snapshots, reorgs and impersonated accounts`, {
    ...needs('anvil'),
    ...(startMode !== 'by itself' && FULL_SIZE_ONLY),
    timeout: scaled(400_000),
  }, async (t) => {
    const genesisFile = join(mkdtempSync(join(tmpdir(), 'drover-anvil-')), 'genesis.json')
    t.after(() => rmSync(dirname(genesisFile), { recursive: true }))
    writeFileSync(genesisFile, JSON.stringify(devGenesis(1_700_000_000)))
    const hasGenesis = startMode === 'with a genesis file'
    const ofGenesis = [
      '--init',
      genesisFile,
      '--hardfork',
      'osaka',
      '--accounts',
      String(DEV_ACCOUNTS.length),
    ]
    const anvil = await Anvil.plain(...(hasGenesis ? ofGenesis : []))
    const send = async (more: object = {}): Promise<string> => {
      const before = await anvil.headNumber()
      const hash = await anvil.rpc<string>('eth_sendTransaction', {
        from: ALICE,
        to: BOB,
        value: '0x1',
        ...more,
      })
      await waitFor('a block', FOLLOWED_MS, async () =>
        (await anvil.headNumber()) > before ? true : undefined,
      )
      return hash
    }
    for (let i = 0; i < 3; i++) await send()
    const dev = new DroverProcess(
      'dev',
      `--dashboard-port=${await freePort()}`,
      '--client',
      anvil.http,
      '--replicas',
      '1',
      '--port',
      String(await freePort()),
      ...(hasGenesis ? ['--genesis', genesisFile] : []),
    )
    try {
      const { gateway } = (await dev.start()) as { gateway: string }
      await untilServing(gateway, 1)
      const followed = async (what: string, contract?: string): Promise<void> => {
        const { hash } = await anvil.block('latest')
        await waitFor(what, FOLLOWED_MS, async () => {
          const head = (await result(gateway, 'eth_getBlockByNumber', ['latest', false])) as { hash: string }
          return head.hash === hash ? true : undefined
        })
        const reads: [string, ...string[]][] = [ALICE, BOB, STRANGER].map((who) => [
          'eth_getBalance',
          who,
          'latest',
        ])
        if (contract !== undefined) reads.push(['eth_getStorageAt', contract, '0x0', 'latest'])
        for (const [method, ...params] of reads)
          assert.equal(
            await result(gateway, method, params),
            await anvil.rpc(method, ...params),
            `${what}: ${params}`,
          )
      }
      await followed('blocks from before the cluster')
      const deployed = await send({ to: undefined, value: '0x0', data: STORAGE_CONTRACT })
      const { contractAddress } = await anvil.rpc<{ contractAddress: string }>(
        'eth_getTransactionReceipt',
        deployed,
      )
      await send({ to: contractAddress, value: '0x5' })
      await followed('a contract', contractAddress)

      const snapshot = await anvil.rpc('evm_snapshot')
      for (let i = 0; i < 70; i++) await send({ to: contractAddress, value: '0x9' })
      await followed('blocks after a snapshot', contractAddress)
      await anvil.rpc('evm_revert', snapshot)
      const { balance } = await anvil.rpc<{ balance: string }>('eth_getProof', ALICE, [], 'latest')
      assert.equal(await result(gateway, 'eth_getBalance', [ALICE, 'latest']), balance, 'at once')
      await followed(
        'a revert to the snapshot, past blocks that anvil reported as finalized',
        contractAddress,
      )
      await send({ to: contractAddress, value: '0x7' })
      await followed('another block after it', contractAddress)

      for (let i = 0; i < 3; i++) await send()
      await anvil.rpc('anvil_reorg', 3, [])
      await followed('a reorg', contractAddress)

      await anvil.rpc('anvil_impersonateAccount', STRANGER)
      await anvil.rpc('anvil_setBalance', STRANGER, '0xde0b6b3a7640000')
      const hash = await send({ from: STRANGER })
      await followed('a transaction from an impersonated account')
      await assertMined(gateway, hash)
    } catch (error) {
      throw new Error(dev.log.slice(-5_000), { cause: error })
    } finally {
      await dev.stop()
      await anvil.stop()
    }
  })

/** Checks that a gateway finds a mined transaction by the hash that anvil has given it. */
async function assertMined(gateway: string, hash: unknown): Promise<void> {
  for (const method of ['eth_getTransactionReceipt', 'eth_getTransactionByHash']) {
    const found = (await result(gateway, method, [hash])) as { blockNumber: string | null } | null
    assert.ok(found?.blockNumber, `${method} returned ${JSON.stringify(found)}`)
  }
}

/** Returns the word at slot 0. */
const READER = '0x5f545f5260205ff3'

for (const whose of ['its own anvil', 'a running anvil'])
  test(`a state change without a block is visible immediately, and later blocks are still followed (${whose})`, {
    ...needs('anvil'),
    timeout: scaled(400_000),
  }, async () => {
    const running = whose === 'a running anvil' ? await Anvil.plain() : undefined
    const more = running === undefined ? ['--masters=1', '--gateways=1'] : ['--client', running.http]
    const dev = new DroverProcess(
      'dev',
      `--dashboard-port=${await freePort()}`,
      '--replicas',
      '1',
      '--port',
      String(await freePort()),
      ...more,
    )
    try {
      const { gateway } = (await dev.start()) as { gateway: string }
      await untilServing(gateway, 1)
      const client =
        running?.http ??
        (await waitFor('the address', FOLLOWED_MS, () => /node +(http:\S+) /.exec(dev.log)?.[1]))
      const send = (more: object): Promise<unknown> =>
        result(client, 'eth_sendTransaction', [{ from: ALICE, ...more }])
      const expect = async (response: string, method: string, ...params: unknown[]): Promise<void> =>
        assert.equal(await result(gateway, method, [...params, 'latest']), response, `${method} ${params}`)

      for (const wei of ['0x1000', '0x2000']) {
        await result(client, 'anvil_mine', ['0x3']) // the cluster now lags behind the node
        await result(client, 'anvil_setBalance', [STRANGER, wei])
        await expect(wei, 'eth_getBalance', STRANGER)
      }
      await result(client, 'anvil_setNonce', [STRANGER, '0x7'])
      await expect('0x7', 'eth_getTransactionCount', STRANGER)
      await result(client, 'anvil_setCode', [STRANGER, READER])
      await expect(READER, 'eth_getCode', STRANGER)
      const word = `0x${'5'.padStart(64, '0')}`
      await result(client, 'anvil_setStorageAt', [STRANGER, '0x0', word])
      await expect(word, 'eth_getStorageAt', STRANGER, '0x0')
      await expect(word, 'eth_call', { to: STRANGER })

      await result(client, 'anvil_impersonateAccount', [BROKE])
      await result(client, 'anvil_setBalance', [BROKE, '0xde0b6b3a7640000'])
      const hash = await send({ from: BROKE, to: STRANGER, value: '0x1' })
      await waitFor('the block with it', FOLLOWED_MS, async () => {
        const receipt = await result(client, 'eth_getTransactionReceipt', [hash])
        const { blockNumber } = (receipt ?? {}) as { blockNumber?: string }
        return blockNumber && Number(await result(gateway, 'eth_blockNumber')) >= Number(blockNumber)
          ? true
          : undefined
      })
      await assertMined(gateway, hash)
      await expect('0x2001', 'eth_getBalance', STRANGER)
      await expect(word, 'eth_call', { to: STRANGER })
      assert.doesNotMatch(dev.log, /"level":"error"/)
      if (running !== undefined && process.platform === 'linux') {
        // A node's URL may contain an API key, and other users can read command lines.
        const words = childrenOf(dev.pid).flatMap((child) => child.argv)
        assert.ok(words.includes('master'))
        assert.ok(!words.join(' ').includes(new URL(client).host), words.join(' '))
      }
    } catch (error) {
      throw new Error(dev.log.slice(-5_000), { cause: error })
    } finally {
      await dev.stop()
      await running?.stop()
    }
  })
