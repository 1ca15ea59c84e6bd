// What mdBook and Mermaid define for `site.js`.
declare const path_to_root: string;
declare const mermaid: {
  initialize(settings: { startOnLoad: boolean; theme: string }): void;
  render(id: string, text: string): Promise<{ svg: string }>;
};
