/** Translates the flags in remedies for an operator who has only a cluster file, or Helm values. */
import { type Keys, SECTIONS, TOP_KEYS } from './layout.ts'

/** A flag, unless it is part of a command to run, or has a dot like most of a node's. */
const FLAG = /(?<!drover(?: [a-z]+){1,2} )--([a-z][\w-]*)(?![\w-]|\.\w)/g

/** Returns lines that give the keys of the flags in `remedies`, or undefined if none has a key. */
export function describeKeys(remedies: readonly string[]): string | undefined {
  const flags = new Set(remedies.flatMap((text) => [...text.matchAll(FLAG)].map(([, flag = '']) => flag)))
  const lines = [...flags].flatMap((flag) => {
    const keys = keysOf(flag)
    return keys.length === 0 ? [] : `  --${flag} is ${keys.join(' or ')}\n`
  })
  return lines.length === 0
    ? undefined
    : `In the cluster file, which is "config" in Helm values:\n${lines.join('')}`
}

function keysOf(flag: string): string[] {
  const within = (keys: Keys, prefix: string): string[] =>
    Object.entries(keys).flatMap(([key, spec]) => (spec.flag === flag ? `${prefix}${key}` : []))
  const top = within(TOP_KEYS, '')
  return top.length > 0 ? top : Object.entries(SECTIONS).flatMap(([name, keys]) => within(keys, `${name}.`))
}
