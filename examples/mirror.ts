/**
 * Mirrors a contract's storage from its deployment, and the balances of some accounts. After each event it prints the
 * storage root, which equals the `storageHash` of `eth_getProof` at that block (docs/develop/state-changes.md).
 */
import { MerklePatriciaTrie } from '@ethereumjs/mpt'
import { createPublicClient, type Hex, hexToBytes, keccak256, stringify, toHex, toRlp } from 'viem'
import { type StateChange, stateChangeActions } from '#clients/viem-state-changes.ts'
import { drover } from '#clients/viem.ts'

const [urls, contract, deployedAt, ...wallets] = process.argv.slice(2) as [string, Hex, string, ...Hex[]]
if (!/^\d+$/.test(deployedAt))
  fail('usage: npx node examples/mirror.ts ws://GATEWAY[,…] CONTRACT DEPLOYMENT_BLOCK [WALLET…]')
const client = createPublicClient({ transport: drover(urls.split(',')) }).extend(stateChangeActions)
const lower = (address: Hex) => address.toLowerCase() as Hex

// The copy is keyed by hash, because some events have only the hashes of slots.
let trie = new MerklePatriciaTrie()
const balances: Record<Hex, bigint> = {}

/** Writes an event's values over the copy. A reorg needs no code of its own. */
async function apply(change: StateChange): Promise<void> {
  const address = lower(contract)
  if (change.invalidatedStorage.includes(address)) fail('a reorg has revived the contract: start again')
  if (change.clearedStorage.includes(address)) trie = new MerklePatriciaTrie()
  for (const [slot, value] of Object.entries(change.storage[address] ?? {}))
    await write(keccak256(slot as Hex), value)
  for (const [slotHash, value] of Object.entries(change.hashedStorage[keccak256(address)] ?? {}))
    await write(slotHash as Hex, value)

  for (const wallet of wallets.map(lower)) {
    const account = change.accounts[wallet]
    if (account !== undefined) balances[wallet] = account?.balance ?? 0n
    // Events have only what changed, so the first value is read at the event's block.
    balances[wallet] ??= await client.getBalance({ address: wallet, blockHash: change.hash })
  }
  const { number, hash, reorg } = change
  console.log(stringify({ number, hash, reorg, storageRoot: toHex(trie.root()), balances }))
}

/** The state trie has no zero values, and stores the others as RLP without leading zeros. */
function write(slotHash: Hex, value: Hex): Promise<void> {
  const key = hexToBytes(slotHash)
  const number = BigInt(value)
  return number === 0n ? trie.del(key) : trie.put(key, toRlp(hexToBytes(toHex(number)), 'bytes'))
}

function fail(reason: unknown): never {
  console.error(reason instanceof Error ? reason.message : reason)
  process.exit(1)
}

// Read the past in pages.
const filter = { address: [contract, ...wallets] }
let cursor: string | undefined
for (let more = true; more;) {
  const page = await client.getStateChanges({ ...filter, fromBlock: BigInt(deployedAt), cursor }).catch(fail)
  for (const change of page.changes) await apply(change)
  ;({ cursor, more } = page)
}

// Then follow the head from the last page. The transport resumes at another gateway if this one fails.
let applied = Promise.resolve()
await client.watchStateChanges({
  ...filter,
  cursor,
  onChange(change) {
    applied = applied.then(() => apply(change)).catch(fail)
  },
  onWaiting: (isWaiting) => isWaiting && console.error('waiting for the replicas: the mirror may be stale'),
  onError: fail,
})
