/**
 * Splits reth's execution outcome of several blocks into one for each. reth merges them whenever one forkchoice update
 * makes several blocks canonical, as in a reorg or after the consensus client has fallen behind.
 *
 * The merged outcome has the values after the last block, and each block's *reverts*: the accounts and slots that it
 * has written, with their earlier values. Undoing the blocks from the last one yields the values after each.
 */
import { type JsonObject, jsonList, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { Fault } from '#base/lib/fault.ts'

/** An account as the blocks that have not been undone leave it. */
interface Account {
  info: unknown
  readonly storage: Record<string, unknown>
}

const ZERO_SLOT = { present_value: '0x0' }

/**
 * Returns the outcome of each block, oldest first, in the form that `decodeOutcome` takes.
 *
 * @throws Fault chain/malformed
 */
export function splitOutcome(outcome: unknown, blocks: number): unknown[] {
  if (blocks === 1) return [outcome]

  const { state, contracts, reverts } = jsonObject(jsonObject(outcome, 'the outcome')['bundle'], 'bundle')
  const revertsByBlock = jsonList(reverts, 'reverts')
  if (revertsByBlock.length !== blocks)
    throw new Fault('chain/malformed', `${blocks} blocks have ${revertsByBlock.length} lists of reverts`)

  const accounts = new Map<unknown, Account>()
  for (const [address, json] of Object.entries(jsonObject(state, 'state'))) {
    const { info, storage } = jsonObject(json, 'an account')
    accounts.set(address, { info, storage: { ...jsonObject(storage, 'storage') } })
  }

  const outcomes: unknown[] = []
  for (const ofBlock of revertsByBlock.toReversed()) {
    const written = jsonList(ofBlock, 'reverts').map((entry) => {
      const [address, revert] = jsonList(entry, 'a revert')
      const account = accounts.get(address) ?? { info: null, storage: {} }
      accounts.set(address, account)
      return [address, undo(account, jsonObject(revert, 'a revert'))]
    })
    outcomes.unshift({ bundle: { state: Object.fromEntries(written), contracts } })
  }
  return outcomes
}

/** Applies an `AccountRevert`, and returns the `BundleAccount` of the block that it has undone. */
function undo(account: Account, revert: JsonObject): JsonObject {
  const { info } = account
  if (revert['account'] === 'DeleteIt') account.info = null
  else if (revert['account'] !== 'DoNothing')
    account.info = jsonObject(revert['account'], 'a revert')['RevertTo']

  // A slot that a wipe has removed is absent, and one that was written after a wipe reverts to `Destroyed`.
  const storage: Record<string, unknown> = {}
  for (const [key, before] of Object.entries(jsonObject(revert['storage'], 'storage'))) {
    storage[key] = account.storage[key] ?? ZERO_SLOT
    account.storage[key] =
      before === 'Destroyed' ? ZERO_SLOT : { present_value: jsonObject(before, 'a slot')['Some'] }
  }

  const status = revert['wipe_storage'] === true ? 'DestroyedChanged' : 'Changed'
  return { info, original_info: account.info, storage, status }
}
