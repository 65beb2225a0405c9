/**
 * Applies the state and block overrides of `eth_call` and related methods, following geth's
 * internal/ethapi/override.
 */
import { checksumAddress } from '#ethereum/chain/codec/checksum.ts'
import type { AccountChange, Code, SlotChange, StateChanges } from '#ethereum/chain/delta/delta.ts'
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type EvmEnvironment, type PrecompileChange, SPEC } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintFrom, fromHex, toHex } from '#base/lib/bytes.ts'
import { rejectCall, type CallRejection } from '#ethereum/evm/message.ts'
import type { MissingOutcome } from '#ethereum/evm/pre-check.ts'
import { type EvmVersion, precompilesOf } from '#ethereum/evm/precompiles.ts'
import type { BlockOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'

/**
 * Returns a copy of the environment with block overrides applied. `difficulty` is ignored after the Merge,
 * and `blobBaseFee` if the block has no blob pricing. A block without a base fee (`legacyFees`) stops using
 * legacy fees if the overrides give it one.
 */
export function overrideEnvironment(environment: EvmEnvironment, overrides: BlockOverrides): EvmEnvironment {
  const { blobBaseFee, difficulty, ...fields } = overrides
  const { blob, spec, legacyFees } = environment
  return {
    ...environment,
    ...(legacyFees && { legacyFees: overrides.baseFee === undefined }),
    ...fields,
    ...(difficulty !== undefined && spec < SPEC.merge && { difficulty }),
    ...(blob && blobBaseFee !== undefined && { blob: { ...blob, gasPrice: blobBaseFee } }),
  }
}

export interface Overridden {
  readonly changes: StateChanges
  /** Precompile changes, for the environment of calls on the overridden state. */
  readonly precompiles: readonly PrecompileChange[]
}

/**
 * Converts state overrides to state changes and a list of precompile changes, or rejects them.
 *
 * @param version if undefined, precompiles are unaffected by overrides of their accounts
 */
export function readOverrides(
  view: StateView,
  overrides: StateOverrides,
  version: EvmVersion | undefined,
): Overridden | CallRejection | MissingOutcome {
  const precompiles: PrecompileChange[] = []
  const addresses = version && precompilesOf(version)
  const name = (address: Uint8Array): string => `account ${checksumAddress(address)}`

  for (const [address, override] of [...overrides].sort(([a], [b]) => (a < b ? -1 : 1))) {
    const at = fromHex(address)
    const isPrecompile = addresses?.has(address) === true
    const to = override.movePrecompileTo

    if (to !== undefined) {
      if (!isPrecompile) return rejectCall(`${name(at)} is not a precompile`)
      if (overrides.has(toHex(to))) return rejectCall(`${name(to)} is already overridden`)
      precompiles.push({ at: to, runs: at })
    }

    // Any override turns a precompile into an ordinary account.
    if (isPrecompile) precompiles.push({ at })
    if (override.state && override.stateDiff)
      return rejectCall(`${name(at)} has both 'state' and 'stateDiff'`, 'invalidParams')
  }

  const changes = changesOf(view, overrides)
  return 'kind' in changes ? changes : { changes, precompiles }
}

export interface OverriddenState extends Pick<Overridden, 'precompiles'> {
  readonly view: StateView
}

/**
 * Applies state overrides on top of a view, for a single call.
 *
 * @param version if undefined, precompiles are unaffected by overrides of their accounts
 * @returns the overridden view and precompile changes, a rejection if the overrides are invalid, or the
 *   missing keys
 */
export function overrideState(
  view: StateView,
  overrides: StateOverrides,
  version: EvmVersion | undefined,
): OverriddenState | CallRejection | MissingOutcome {
  const overridden = readOverrides(view, overrides, version)
  if ('kind' in overridden) return overridden

  const staged = new StagedState(view)
  staged.apply(overridden.changes)
  return { view: staged, precompiles: overridden.precompiles }
}

/**
 * Converts state overrides to state changes. As in geth, overriding any field creates the account, even if it is
 * empty. An empty `stateDiff` overrides nothing.
 */
function changesOf(view: StateView, overrides: StateOverrides): StateChanges | MissingOutcome {
  const accounts: AccountChange[] = []
  const slots: SlotChange[] = []
  const codes: Code[] = []
  const cleared: Uint8Array[] = []

  for (const [key, override] of overrides) {
    const { nonce, balance, code, state, stateDiff } = override
    const overridesNothing =
      [nonce, balance, code, state].every((field) => field === undefined) && !stateDiff?.size
    if (overridesNothing) continue

    const address = fromHex(key)
    const before = new Uint8Array(ACCOUNT_BYTES)
    const found = view.account(address, before)
    if (found === Lookup.missing) return { kind: 'missing', keys: [{ kind: 'account', address: key }] }

    // `before` has the account's nonce (8 bytes), balance (32) and code hash (32), or zeros if it is absent.
    const codeHash =
      code === undefined && found === Lookup.found ? before.subarray(40) : keccak256(code ?? NO_CODE)
    accounts.push({
      address,
      after: {
        nonce: nonce ?? bigintFrom(before.subarray(0, 8)),
        balance: balance ?? bigintFrom(before.subarray(8, 40)),
        codeHash,
      },
    })

    if (code !== undefined && code.length > 0) codes.push({ hash: codeHash, code })

    // `state` replaces the whole storage, so its zero values need no entry.
    if (state !== undefined) cleared.push(address)
    for (const [slot, value] of state ?? stateDiff ?? [])
      if (state === undefined || bigintFrom(value) !== 0n) slots.push({ address, key: fromHex(slot), value })
  }
  return { accounts, slots, codes, cleared }
}

const NO_CODE = new Uint8Array(0)
