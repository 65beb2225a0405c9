/**
 * Translates the flags that `drover doctor` and `drover status` mention in their remedies into keys of the
 * cluster file, for an operator who configures Drover only through that file or Helm values.
 */
import { type Keys, SECTIONS, TOP_KEYS } from './layout.ts'

/**
 * Matches a flag, unless it follows a `drover` command to run, or contains a dot, as a node's flags such as
 * `--http.api` do.
 */
const FLAG = /(?<!drover(?: [a-z]+){1,2} )--([a-z][\w-]*)(?![\w-]|\.\w)/g

/** Returns lines that give the keys of the flags in `remedies`, or undefined if none has a key. */
export function describeKeys(remedies: readonly string[]): string | undefined {
  const flags = new Set(remedies.flatMap((text) => [...text.matchAll(FLAG)].map(([, flag = '']) => flag)))

  const lines: string[] = []
  for (const flag of flags) {
    const keys = keysOf(flag)
    if (keys.length > 0) lines.push(`  --${flag} is ${keys.join(' or ')}\n`)
  }

  if (lines.length === 0) return undefined
  return `In the cluster file, which is "config" in Helm values:\n${lines.join('')}`
}

/** Returns the top-level key of a flag if it has one, and otherwise its key in each section, as `SECTION.KEY`. */
function keysOf(flag: string): string[] {
  const within = (keys: Keys, prefix: string): string[] =>
    Object.entries(keys)
      .filter(([, spec]) => spec.flag === flag)
      .map(([key]) => `${prefix}${key}`)

  const top = within(TOP_KEYS, '')
  if (top.length > 0) return top
  return Object.entries(SECTIONS).flatMap(([name, keys]) => within(keys, `${name}.`))
}
