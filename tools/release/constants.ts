/**
 * Restores the `const` declarations in a bundle. esbuild declares all top-level names with `var`, which makes
 * V8 load and check each number, table and class on every use.
 */
import { transform } from 'esbuild'

/** These rely on esbuild's formatting, in which only top-level statements start in the first column. */
const DECLARATION = /^var (?=[^;\n]*=)/
const MODULE_START = /^\/\/ (\S+\.\w+)$/

/**
 * Turns each top-level `var` that is never assigned again into a `const`.
 *
 * @param isConstant returns true for the path of a module that declares only constants. The others are parsed again.
 */
export async function withConstants(code: string, isConstant: (path: string) => boolean): Promise<string> {
  const lines = code.split('\n')
  const constant = lines.map((line) => line.replace(DECLARATION, 'const '))
  // A module can assign only its own variables, so the other modules and the exports are blanked out.
  let isChecked = true
  const checked = constant.map((line) => {
    const path = MODULE_START.exec(line)?.[1]
    if (path !== undefined) isChecked = !isConstant(path)
    if (line === 'export {') isChecked = false
    return isChecked ? line : ''
  })
  if (checked.some((line) => line.startsWith('const '))) {
    const { warnings } = await transform(checked.join('\n'), { logLimit: 0 })
    for (const { id, notes } of warnings) {
      const at = (notes[0]?.location?.line ?? 0) - 1
      if (id === 'assign-to-constant') constant[at] = lines[at] as string
    }
  }
  return constant.join('\n')
}
