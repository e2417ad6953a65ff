// Orders the results of a search. The users' pages come before internals, benchmarks and the changelog.
// A section also gains a share of its page's total score, so the main page of a subject beats a page that only touches it.

const USER_PAGE = /^(docs\/(?!internals\/)|examples\/)/;
const SHARE_OF_PAGE = 0.2;
const searchByScore = elasticlunr.Index.prototype.search;

/** @type {(result: SearchResult) => string} */
const pageOf = (result) => window.search.doc_urls[result.ref]?.split("#")[0] ?? "";

/** @type {(result: SearchResult) => number} */
const rankOf = (result) => (USER_PAGE.test(pageOf(result)) ? 0 : 1);

/** @type {typeof searchByScore} */
elasticlunr.Index.prototype.search = function (query, options) {
  /** @type {Map<string, number>} */
  const totals = new Map();
  const results = searchByScore.call(this, query, options);
  for (const result of results) totals.set(pageOf(result), (totals.get(pageOf(result)) ?? 0) + result.score);
  for (const result of results) result.score += SHARE_OF_PAGE * (totals.get(pageOf(result)) ?? 0);
  return results.sort((a, b) => rankOf(a) - rankOf(b) || b.score - a.score);
};
