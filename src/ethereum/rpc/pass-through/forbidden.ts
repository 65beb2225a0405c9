/**
 * The methods that are never forwarded, whatever the operator lists. A master's connection to its node
 * has full rights, so nothing else would stop a caller from signing, rewinding the chain or writing files.
 *
 * Gateways check their options against this list, and masters check every call again. The patterns go by
 * namespace and verb, so that they also cover most methods of later releases.
 */
import { METHODS, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from './table.ts'

/** Reads in the namespaces that are otherwise forbidden. */
const READS =
  /^(admin_(nodeInfo|peers|data[dD]ir|is[A-Z]\w*)|(admin|miner|perm|clique|ibft|qbft)_get[A-Z]\w*|clique_status)$/

const FORBIDDEN: readonly (readonly [reason: string, names: RegExp])[] = [
  [
    'signs, or reveals secrets',
    // Base's `payer_sendTransaction` takes a transaction that its sender has signed, and uses no key of the node.
    /^(personal|account|clef|wallet)_|_(sign|resend)|(?<!^payer)_send(Unsigned)?Transaction/i,
  ],
  ['signs, or reveals secrets', /Signer(Secret)?$|_getConfigValue$/i],
  ['reads or writes files', /(To|From)File|Profile|GoTrace|_(write|export|import|generate)/i],
  [
    'controls the node',
    /^(admin|miner|engine|testing|builder|flashbots|perm|plugins|db|les|sequencer|opp2p)_/i,
  ],
  ['controls the node', /^(clique|ibft|qbft|istanbul|dev|evm|anvil|hardhat|ganache|tenderly)_/i],
  [
    'controls the node',
    /_(set|unset|reset|start|stop|pause|resume|restart|shutdown|enable|disable|add|insert|put|update|remove|delete|drop|clear|purge|prune|flush|free|migrate|repair|reload|resync|rewind|commit|submit|propose|discard|unlock|lock)/i,
  ],
  [
    'controls the node',
    /Compact$|^debug_(sync|verbosity|vmodule|backtraceAt|replayBlock)$|^reth_(jit|newPayload|forkchoice)|_get(VoteOnHash|Work)$/i,
  ],
  ['decides which block the node produces', /^mev_sendBid/i],
  ['keeps state in one connection to the node', /subscribe|_new\w*Filter$/i],
]

const LOWER_CASE_NAMES: ReadonlySet<string> = new Set(
  [...Object.keys(METHODS), ...PASS_THROUGH.keys()].map((name) => name.toLowerCase()),
)

/** Returns why a method is never forwarded, as a clause that follows "it", or undefined if it may be. */
export function forbiddenBecause(method: string): string | undefined {
  const known = methodOf(method)
  if (known?.forwarded === true || READS.test(method)) return undefined
  if (!/^[a-z][a-z\d]{0,31}_\w{1,96}$/i.test(method)) return 'is not the name of a method'

  const reason = FORBIDDEN.find(([, names]) => names.test(method))?.[0]
  if (reason !== undefined) return reason
  if (known !== undefined) return 'is served by Drover itself'

  // Refuse another spelling of a listed method, because a node that ignores case would run it without our checks.
  return LOWER_CASE_NAMES.has(method.toLowerCase()) ? 'differs from a listed method only in case' : undefined
}

/** Returns true if a call has a parameter that makes a read-only method do more than read. */
export function hasForbiddenParams(method: string, params: readonly unknown[]): boolean {
  return params.slice(PASS_THROUGH.get(method)?.paramsMax ?? params.length).some((value) => value !== null)
}
