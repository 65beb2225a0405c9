/** Checks whether a dependency's licence allows shipping it with Drover, which is under Apache-2.0. */

/** Licences that require at most a notice. */
const PERMISSIVE = new Set([
  '0BSD',
  'Apache-2.0',
  'BSD-2-Clause',
  'BSD-3-Clause',
  'BlueOak-1.0.0',
  'CC0-1.0',
  'ISC',
  'MIT',
  'MIT-0',
  'Unicode-3.0',
  'Unlicense',
  'Zlib',
])
const INNERMOST = /\(([^()]*)\)/

/** Normalises a licence field to an SPDX expression. Older crates write `MIT/Apache-2.0`. */
export function spdxOf(licence: string | null | undefined): string {
  return licence?.replaceAll(/\s*\/\s*/g, ' OR ') ?? 'NOASSERTION'
}

/**
 * Checks whether an SPDX licence expression can be satisfied by permissive licences. AND binds tighter than
 * OR.
 */
export function isPermissive(expression: string): boolean {
  if (INNERMOST.test(expression))
    return isPermissive(
      expression.replace(INNERMOST, (_, inner: string) => (isPermissive(inner) ? 'MIT' : 'NOASSERTION')),
    )
  return expression.split(' OR ').some((choice) => choice.split(' AND ').every((id) => PERMISSIVE.has(id)))
}
