/**
 * Restores the `const` declarations in a bundle. esbuild declares all top-level names with `var`, which makes
 * V8 load and check each number, table and class on every use.
 */
import { transform } from 'esbuild'

/** Relies on esbuild's formatting, in which only top-level statements start in the first column. */
const DECLARATION = /^var (?=[^;\n]*=)/

/** Turns each top-level `var` that is never assigned again into a `const`. */
export async function withConstants(code: string): Promise<string> {
  const lines = code.split('\n')
  const constant = lines.map((line) => line.replace(DECLARATION, 'const '))
  const { warnings } = await transform(constant.join('\n'), { logLimit: 0 })
  for (const { id, notes } of warnings) {
    const at = (notes[0]?.location?.line ?? 0) - 1
    if (id === 'assign-to-constant') constant[at] = lines[at] as string
  }
  return constant.join('\n')
}
