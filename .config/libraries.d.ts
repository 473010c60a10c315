// The types of the bundled libraries are not checked.
declare module "*/vendor/libraries.js";
