import assert from 'node:assert/strict'
import test from 'node:test'
import { KNOWN_CHAINS, type KnownChain } from '#ethereum/chain/fork/known-chains.ts'
import { presetConfig, presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import type { Report, ReportEntry } from '#ethereum/chain/fork/reported-rules.ts'
import { Listing, type ReportedNode } from './listing.ts'

const FORK_TIME = 1_800_000_000
const BEFORE = { number: 100, timestamp: FORK_TIME - 1 }
const AFTER = { number: 101, timestamp: FORK_TIME }
const UNTRUSTED = { isTrusted: false, untrustedAhead: [] }

const ENTRY: KnownChain = {
  name: 'Some Chain',
  chainId: '7',
  genesisHash: '0x07',
  client: 'geth',
  forks: ['secondTime'],
  otherForks: ['firstBlock'],
  refusedAccounts: ['0xbad'],
  hasAllForksInConfig: true,
}
const CONFIG = { chainId: 7, firstBlock: 0, secondTime: 1_700_000_000 }
const NODE: ReportedNode = {
  chainId: 7n,
  genesis: { hash: '0x07', timestamp: 1_600_000_000 },
  version: 'Geth/v9.9.9/linux-amd64',
  ownConfig: CONFIG,
  report: undefined,
  config: { chainId: 7, noRules: 'none' },
}

const listingOf = (node: Partial<ReportedNode>, entry: Partial<KnownChain> = {}): Listing =>
  new Listing({ ...NODE, ...node }, [{ ...ENTRY, ...entry }])
const reportOf = (current: number, ...upcoming: number[]): Report => ({
  current: { at: current } as ReportEntry,
  upcoming: upcoming.map((at) => ({ at }) as ReportEntry),
})

test('Listing lists a node whose chain, software and active forks are in an entry', () => {
  assert.equal(listingOf({}).objection(AFTER), undefined)
  assert.equal(listingOf({ report: reportOf(CONFIG.secondTime) }).objection(AFTER), undefined)
})

for (const [what, node, objection] of [
  ['another chain ID', { chainId: 8n }, /does not know the chain/],
  ['another genesis', { genesis: { hash: '0x08', timestamp: 0 } }, /does not know the chain/],
  [
    'a config that lacks the forks of its preset',
    { ownConfig: { chainId: 7 }, config: CONFIG },
    /does not serve eth_config/,
  ],
  ['another execution client', { version: 'reth/v2.5.1' }, /only with geth/],
  ['a name that only begins alike', { version: 'Gethx/v1' }, /only with geth/],
  ['no version', { version: undefined }, /only with geth/],
  ['no account of its forks', { ownConfig: undefined, config: CONFIG }, /neither eth_config nor/],
  ['only earlier forks', { ownConfig: { firstBlock: 0 } }, /only from its fork secondTime on/],
] as const)
  test(`Listing does not list a node with ${what}`, () => {
    assert.match(listingOf(node).objection(AFTER) ?? '', objection)
  })

for (const [where, node, key] of [
  ["in the node's config", { ownConfig: { ...CONFIG, thirdTime: FORK_TIME } }, 'thirdTime'],
  ['in a section of that config', { ownConfig: { ...CONFIG, own: { third: FORK_TIME } } }, 'own.thirdTime'],
  ['by block number', { ownConfig: { ...CONFIG, thirdBlock: AFTER.number } }, 'thirdBlock'],
  ['only in the config in use', { config: { ...CONFIG, thirdTime: FORK_TIME } }, 'thirdTime'],
  ['only as the next one of eth_config', { report: reportOf(CONFIG.secondTime, FORK_TIME) }, 'unnamedTime'],
  ['only as the current one of eth_config', { report: reportOf(FORK_TIME) }, 'unnamedTime'],
] as const)
  test(`Listing ends at a fork that the entry lacks, ${where}`, () => {
    const listing = listingOf(node)

    assert.equal(listing.objection(BEFORE), undefined)
    assert.equal(listing.unservedFork(BEFORE, UNTRUSTED)?.key, key)
    assert.match(
      listing.objection(AFTER) ?? '',
      new RegExp(`does not know the fork ${key} \\d+ of Some Chain`),
    )
    assert.equal(listing.unservedFork(AFTER, UNTRUSTED), undefined)
  })

test('under trusted rules, calls move only at a fork that ends the trust and is not listed', () => {
  const third = { key: 'thirdTime', at: FORK_TIME }
  const node = { ownConfig: { ...CONFIG, thirdTime: FORK_TIME } }
  const ending = { isTrusted: true, untrustedAhead: [third] }

  assert.deepEqual(listingOf(node).unservedFork(BEFORE, ending), third)
  assert.deepEqual(listingOf({ ...node, chainId: 8n }).unservedFork(BEFORE, ending), third)
  assert.equal(
    listingOf(node, { forks: ['secondTime', 'thirdTime'] }).unservedFork(BEFORE, ending),
    undefined,
  )
  assert.equal(listingOf(node).unservedFork(BEFORE, { isTrusted: true, untrustedAhead: [] }), undefined)
})

test("Listing keeps a chain's refused accounts with another execution client, and after an unlisted fork", () => {
  const node = { version: 'reth/v2.5.1', ownConfig: { ...CONFIG, thirdTime: 0 } }
  assert.deepEqual(listingOf(node).refusedAccounts, ENTRY.refusedAccounts)
  assert.deepEqual(listingOf({ chainId: 8n }).refusedAccounts, [])
})

test('Listing counts forks as visible only on chains that are known to schedule them all in their config', () => {
  const unlisted = (config: ReportedNode['config'], hash = '0x08') =>
    listingOf({ genesis: { hash, timestamp: 0 }, config }).areForksVisible

  assert.equal(listingOf({}).areForksVisible, true)
  assert.equal(listingOf({}, { hasAllForksInConfig: false }).areForksVisible, false)
  assert.equal(listingOf({ ownConfig: undefined }).areForksVisible, false)
  assert.equal(unlisted(presetConfig('mainnet'), presetGenesisHash('mainnet')), true)
  assert.equal(unlisted({ optimism: {} }), true)
  assert.equal(unlisted({ arbitrum: {} }), false)
  assert.equal(unlisted(CONFIG), false)
})

test('the shipped table lists OP Mainnet from Karst on only with op-reth, and no preset of Ethereum', () => {
  const objection = (name: string, timestamp: number, version = NODE.version) => {
    const config = presetConfig(name)
    const genesis = { hash: presetGenesisHash(name) as string, timestamp: 0 }
    const node = {
      ...NODE,
      chainId: BigInt(config['chainId'] as number),
      genesis,
      version,
      config,
      ownConfig: config,
    }
    return new Listing(node, KNOWN_CHAINS).objection({ number: 150_000_000, timestamp })
  }
  const karstTime = presetConfig('op-mainnet')['karstTime'] as number

  assert.equal(objection('op-mainnet', karstTime - 1), undefined)
  assert.match(objection('op-mainnet', karstTime) ?? '', /does not know the fork/)
  for (const timestamp of [karstTime, presetConfig('op-mainnet')['lagoonTime'] as number])
    assert.equal(objection('op-mainnet', timestamp, 'op-reth/v2.12.0'), undefined)
  assert.match(objection('mainnet', karstTime) ?? '', /does not know the chain/)
})

test('the shipped table has one entry for a chain and execution client, in lower case, and none for a devnet', () => {
  const keys = KNOWN_CHAINS.map(({ chainId, genesisHash, client }) => `${chainId} ${genesisHash} ${client}`)
  assert.equal(new Set(keys).size, keys.length)

  for (const key of keys) assert.match(key, /^(?!1337 |31337 |7331 )\d+ 0x[\da-f]{64} [a-z-]+$/)
  for (const account of KNOWN_CHAINS.flatMap((entry) => entry.refusedAccounts))
    assert.match(account, /^0x[\da-f]{40}$/)
})
