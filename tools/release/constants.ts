/**
 * Gives a bundle its constants back. esbuild declares all top-level names with `var`, and V8 then loads and checks
 * each number, table and class at every use.
 */
import { transform } from 'esbuild'

/** Relies on esbuild's layout, in which only top-level statements begin in the first column. */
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
