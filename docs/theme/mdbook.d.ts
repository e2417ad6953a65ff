// The parts of mdBook's search that search.js uses.

interface SearchResult {
  ref: number;
  score: number;
}

declare const elasticlunr: { Index: { prototype: { search(query: string, options: object): SearchResult[] } } };

interface Window {
  search: { doc_urls: string[] };
}
