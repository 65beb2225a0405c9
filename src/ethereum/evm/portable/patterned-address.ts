/**
 * Recognises the addresses at which chains put their precompiles and predeploys. This mirrors `kind_of` in
 * crates/evm/src/guard.rs.
 */

/** The placeholder addresses of token lists. They are patterned, but no chain puts a precompile there. */
export const PLACEHOLDERS: ReadonlySet<string> = new Set([
  `0x${'00'.repeat(20)}`,
  `0x${'ee'.repeat(20)}`,
  `0x${'00'.repeat(18)}dead`,
])

/** Returns whether an address has four equal bytes in a row. */
export function isPatterned(address: Uint8Array): boolean {
  let run = 1
  for (let i = 1; i < address.length && run < 4; i++) run = address[i] === address[i - 1] ? run + 1 : 1
  return run === 4
}
