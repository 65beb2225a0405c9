/**
 * Rejects "client" where docs, messages and comments mean the node. Other kinds have a qualifier, as in "consensus
 * client", and so has the software, as in "other execution clients".
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Source } from './folder-cycles.ts'

const FILES = [
  '{README,CONTRIBUTING,SECURITY}.md',
  'docs/**/*.md',
  '{sim,src,tools/monitoring}/**/*.ts',
  'web/*.{js,html}',
]

/** These describe both sides of a protocol, so "the client" is the opposite of "the server". */
const PROTOCOLS =
  /^src\/(base\/io|cluster\/(control|feed\/(client|kafka|server)))\/|^sim\/(net|control)\/|\/control-store\.md$/

/** White space, which may continue a comment on the next line. */
const SPACE = String.raw`\s+(?:(?:\*|//) +)?`
const LEAD = String.raw`\b(?:the|an?|its|their|your|this|that|whose|no|all|from|to|masters?'s?)${SPACE}`
const UNQUALIFIED = String.raw`\b(?:another|other|each|every|one|two|same)${SPACE}`
const OLD_TERM = new RegExp(
  [
    String.raw`${LEAD}(?:execution${SPACE})?clients?(?![\w/-])`,
    String.raw`${UNQUALIFIED}clients?(?![\w/-])`,
    String.raw`(?:'|\b(?:of|on) )execution client\b`,
    "['\"`](?:execution )?client(?='s| [a-z])",
  ].join('|'),
  'gi',
)
const ALLOWED = /Add an execution client|execution client's name|client (?:certificate|librar|URL)/gi

/** Checks the docs and the sources, and returns a message for each violation. */
export function checkTerms(): readonly string[] {
  const root = join(import.meta.dirname, '..', '..')
  return globSync(FILES, { cwd: root }).flatMap((path) =>
    termViolations({ path: path.replaceAll('\\', '/'), text: readFileSync(join(root, path), 'utf8') }),
  )
}

/** Returns a message for each phrase that calls the node a client. */
export function termViolations({ path, text }: Source): string[] {
  const checked = text.replaceAll(ALLOWED, '…')
  return [...checked.matchAll(OLD_TERM)]
    .filter(([phrase]) => /execution/i.test(phrase) || !PROTOCOLS.test(path))
    .map(({ index }) => checked.slice(0, index).split('\n').length)
    .map(
      (line) => `${path}:${line} says "client": write "node" or "caller", or say which kind of client it is`,
    )
}
