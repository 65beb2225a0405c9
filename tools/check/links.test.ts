import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'node:test'
import { brokenLinks } from './links.ts'

/** Kept apart from the rest of each path, so that the check does not take this file's examples for references. */
const DOCS = 'docs'

function problemsIn(files: Record<string, string>): readonly string[] {
  const root = mkdtempSync(join(tmpdir(), 'drover-links-'))
  const pages = {
    [`${DOCS}/other.md`]: '# Restart a `replica`, safely\n```\n# a comment\n```\n',
    [`${DOCS}/decisions/0001-first.md`]: '# First\n',
  }
  try {
    for (const [file, text] of Object.entries({ ...pages, ...files })) {
      mkdirSync(dirname(join(root, file)), { recursive: true })
      writeFileSync(join(root, file), text)
    }
    return brokenLinks(root)
  } finally {
    rmSync(root, { recursive: true })
  }
}

test('brokenLinks reports links to missing files and missing headings', () => {
  const links = ['other.md', 'other.md#restart-a-replica-safely', '#own', 'https://example.org/#x']
  const page = `${DOCS}/page.md`
  assert.deepEqual(problemsIn({ [page]: `## Own\n${links.map((link) => `[it](${link})`).join(' ')}\n` }), [])
  assert.equal(problemsIn({ [page]: '[a](gone.md) [b](other.md#a-comment) [c](#own)' }).length, 3)
})

test('brokenLinks checks the paths of pages in source strings and alert rules', () => {
  for (const file of ['src/a/b.ts', 'deploy/prometheus/rules.yml', 'web/app.js', 'crates/evm/src/lib.rs']) {
    const good = `see ${DOCS}/other.md#restart-a-replica-safely. (${DOCS}/decisions/0001)`
    assert.deepEqual(problemsIn({ [file]: good }), [])
    const bad = `${DOCS}/gone.md, ${DOCS}/other.md#gone and ${DOCS}/decisions/0002`
    assert.equal(problemsIn({ [file]: bad }).length, 3, file)
  }
})
