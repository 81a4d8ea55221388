/** Joins starling.proto from the base's part and the features'. */

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

export function joinedProto(project: string): string {
  const read = (path: string): string => readFileSync(join(project, path), 'utf8')
  let text = read('src/wire/proto/starling.proto')
  for (const path of globSync('src/features/*/proto/starling.proto', { cwd: project }).sort()) {
    for (const [block, head = '', body] of read(path).matchAll(
      /^(\w+ \w+) \{(?:\n(.*?)^)?\}$/gms,
    )) {
      const known = new RegExp(`^${head} \\{\n.*?^(?=\\}$)`, 'ms')
      text = known.test(text) ? text.replace(known, (start) => start + body) : `${text}\n${block}\n`
    }
  }
  return text
}
