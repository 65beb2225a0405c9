/** Checks `drover_getStorageRange`, which geth lacks, against geth's state dump. */
import { rpcCall, result } from '#test/support/json-rpc.ts'
import { firstDifference } from '#test/conformance/runner/compare.ts'

interface Pair {
  readonly geth: string
  readonly ours: string
}
export interface Judged {
  readonly requested: number
  readonly differences: readonly string[]
}
type Accounts = Readonly<Record<string, { readonly storage?: Readonly<Record<string, string>> }>>

const ZERO = `0x${'0'.repeat(64)}`
const PAGE_SLOTS = 3

/** Compares every page of storage of geth's first 256 accounts. geth must keep the preimages of keys. */
export async function compareStorage({ geth, ours }: Pair, number: number, hash: string): Promise<Judged> {
  const at = `0x${number.toString(16)}`
  const differences: string[] = []
  let requested = 0
  const dump = await result(geth, 'debug_accountRange', [at, ZERO, 256, true, false, false])
  for (const [address, { storage }] of Object.entries((dump as { accounts: Accounts }).accounts)) {
    const slots = Object.entries(storage ?? {})
      .map(([key, value]) => [key, `0x${value.padStart(64, '0')}`] as const)
      .toSorted(([a], [b]) => (a < b ? -1 : 1))
    for (let i = 0; i === 0 || i < slots.length; i += PAGE_SLOTS) {
      const params = [address, i === 0 ? null : slots[i]?.[0], `0x${PAGE_SLOTS}`, at]
      const page = Object.fromEntries(slots.slice(i, i + PAGE_SLOTS))
      const expected = { number: at, hash, storage: page, next: slots[i + PAGE_SLOTS]?.[0] ?? null }
      const { result: got, error } = await rpcCall(ours, 'drover_getStorageRange', params)
      const what = error?.message ?? firstDifference(expected, got, { words: 'count' })
      requested++
      if (what !== undefined) differences.push(`drover_getStorageRange ${JSON.stringify(params)}: ${what}`)
    }
  }
  return { requested, differences }
}
